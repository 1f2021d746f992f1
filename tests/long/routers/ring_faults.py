"""Processes and disks fail while the vnodes of a ``RingRouter`` move."""

import asyncio
import os
import random
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from itertools import cycle, islice

from contrib.disks import Ext4
from contrib.sandbox import works
from tests.long.routers.load import counting
from tests.long.routers.ring_moves import PAUSE_SECONDS
from tests.long.routers.ring_site import VNODES, RingSite
from tests.long.runner import none_of
from tests.support.nodes import leader_of
from tests.support.programs import killed, paused
from tests.support.waiting import wait_until

TTL_SECONDS = 3
POWER_CUTS = 6
BALLAST = os.urandom(6 << 20)
"""Each vnode has such a file, so that a fault can hit its move."""


async def _begin(site):
    ring = RingSite(site, LEVELDB="1", TTL=str(TTL_SECONDS))
    for number in range(VNODES):
        (folder := site.directory / f"worker-0/vnodes/{number}").mkdir(parents=True)
        with open(folder / "ballast", "wb") as file:
            file.write(BALLAST)
            file.flush()
            os.fsync(file.fileno())
    await ring.add(1)
    return ring


async def _check(ring, replies):
    checks = await ring.check_data(replies)
    intact = [int(it.parent.name) for it in ring.files("ballast") if it.read_bytes() == BALLAST]
    print("responses:", dict(Counter(str(each.status) for each in replies)), flush=True)
    return [*checks, none_of("vnodes without their ballast", set(range(VNODES)) - set(intact))]


def _during_a_move(ring, mover, fault):
    """Let ``mover`` leave or join again, and call ``fault`` once a vnode begins to arrive."""

    def ballast():
        return {
            each
            for root in ring.site.directory.glob("worker-*/vnodes")
            for number in range(VNODES)
            if (each := root / str(number) / "ballast").exists()
        }

    def move():
        if mover.has_exited:
            ring.start(mover)
        else:
            ring.leave(mover)
            mover.stop()

    before = ballast()
    with ThreadPoolExecutor(1) as background:
        moving = background.submit(move)
        arriving, *_ = wait_until(lambda: ballast() - before, "a load", interval=0.005)
        fault(next(it for it in ring.site.workers if it.name == arriving.parts[-4]))
        moving.result()
    ring.wait_until_balanced()


async def ring_faults(site, faults):
    def inflict():
        *staying, mover = site.workers
        kinds = [
            lambda: killed(random.choice(staying)),
            lambda: paused(random.choice(staying).pid),
            lambda: killed(leader_of(site.nodes)),
            lambda: killed(random.choice(staying)),
            lambda: paused(leader_of(site.nodes).pid),
        ]
        for kind in islice(cycle(kinds), faults):

            def fault(target, kind=kind):
                with kind():
                    time.sleep(random.uniform(0.2, 2 * TTL_SECONDS))
                for each in staying:
                    each.wait_until_listening()

            _during_a_move(ring, mover, fault)

    ring = await _begin(site)
    await ring.add(2)
    await asyncio.to_thread(ring.wait_until_balanced)
    async with counting(site.url, pause=PAUSE_SECONDS) as replies:
        await asyncio.to_thread(inflict)
    return await _check(ring, replies)


async def ring_disks(site):
    """Needs the namespaces of ``contrib.sandbox``."""

    def cut_power(worker):
        # The later cuts come after the sender has deleted a vnode that has only just arrived.
        time.sleep(next(delays))
        disks[worker.name].shut_down()
        worker.kill()
        disks[worker.name].cut()
        ring.start(worker)

    def cut_during_loads():
        second = site.workers[1]
        for _ in range(POWER_CUTS // 2):
            _during_a_move(ring, second, cut_power)
            before = set(ring.files("ballast"))
            ring.start(second)
            wait_until(lambda old=before: set(ring.files("ballast")) - old, "a load")
            cut_power(second)
            ring.wait_until_balanced()

    delays = cycle((0, 0, 0.1, 0.3, 0.6, 0.6))
    with ExitStack() as stack:
        disks = {}
        for name in ("worker-0", "worker-1"):
            disks[name] = Ext4(site.directory / name, megabytes=256)
            stack.callback(works, "umount", "-l", str(disks[name].path))
        ring = await _begin(site)
        async with counting(site.url, pause=PAUSE_SECONDS) as replies:
            disks["worker-1"].fill(left=len(BALLAST) // 2)
            await ring.add(1)
            await asyncio.to_thread(
                wait_until, lambda: "must stay free" in site.workers[0].output, "the full disk"
            )
            await asyncio.sleep(5)
            kept = set(await asyncio.to_thread(ring.owners))
            failures = [each for each in replies if each.status != 200]
            disks["worker-1"].empty()
            await asyncio.to_thread(ring.wait_until_balanced)
            await asyncio.to_thread(cut_during_loads)
        return [
            ("no vnode moves to a full disk", kept == {"worker-0"}),
            none_of("failures while it is full", failures),
            *await _check(ring, replies),
        ]
