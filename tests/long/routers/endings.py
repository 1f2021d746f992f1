"""Keys end in each possible way, while they have calls that do not cooperate."""

import asyncio
import math
import signal
import time
from collections import Counter
from contextlib import asynccontextmanager, suppress
from itertools import product

import aiohttp

from tests.long.routers.journal import entries, spans
from tests.long.routers.load import counting, new_session, nothing_ran_twice
from tests.long.routers.stubborn_calls import ENDLESS, WRITING, calling
from tests.long.routers.stubborn_site import StubbornSite, eventually, url_of
from tests.long.runner import none_of
from tests.support.programs import children, paused
from uring.integrations.asgi import RingRouter, Router

KINDS = [*ENDLESS, *WRITING]
REQUESTS_MAX = 2000
"""More than a worker gets by itself during a drill."""
STOP_WRITING_SECONDS = 42
"""The threads outlast a stop's cancellation, and the exits."""
MOVE_WRITING_SECONDS = 65
"""The threads outlast a move's wait, and its first attempts."""

# -- the calls -------------------------------------------------------------------------------------


@asynccontextmanager
async def _stubborn_calls(stubborn, seconds):
    """Run each kind of call on a key of the first worker, and yield a list for further checks.

    After the block, this waits for the threads, and adds the checks that all endings share.
    """
    site = stubborn.site
    await stubborn.settle()
    keys = await stubborn.keys_of(site.workers[0], len(KINDS))
    # The first worker also relays calls, which must not hold up its stop.
    other_keys = await stubborn.keys_of(site.workers[1], len(ENDLESS))
    checks = []
    async with calling(site) as calls:
        for kind, key in zip(ENDLESS, other_keys, strict=True):
            await calls.begin(kind, url_of(site.workers[0]), key)
        # nginx takes turns, so each kind arrives at every worker.
        begun = [
            (kind, await calls.begin(kind, site.url, key, seconds))
            for kind, key in zip(KINDS, keys, strict=True)
            for _ in site.workers
        ]
        async with counting(site.url, keys=12, pause=0.5) as replies:
            yield checks
            await eventually(lambda: not _running_writes(site), "the threads end")
            await stubborn.wait_until_serving()
            stubborn.keys.extend({each.key for each in replies})
            checks.append(await stubborn.every_key_answers())
    endless = {name: calls.outcomes.get(name) for kind, name in begun if kind in ENDLESS}
    _print_short_requests(replies)
    checks += [
        none_of(
            f"endless calls that were not broken off {dict(Counter(endless.values()))}",
            (name for name, outcome in endless.items() if not _is_interruption(outcome)),
        ),
        _cleanups_finish(site, endless),
        nothing_ran_twice(site),
        stubborn.no_tracebacks(),
        *(_threads_write_alone(site) if stubborn.ring else ()),
    ]


def _print_short_requests(replies):
    """Some may fail, because nobody serves a key while its calls hold up its end."""
    failures = [it.ended - replies[0].ended for it in replies if it.status != 200]
    period = f", failing from {min(failures):.0f} s to {max(failures):.0f} s" if failures else ""
    print(f"short requests: {dict(Counter(each.status for each in replies))}{period}")


def _is_interruption(outcome):
    return outcome in (1012, 502, "ClientPayloadError")


def _running_writes(site):
    alive = {pid for each in site.workers for pid in (each.pid, *children(each.pid))}
    return [each for each in spans(site, "write") if each.until is None and each.pid in alive]


# -- the checks ------------------------------------------------------------------------------------


def _cleanups_finish(site, request_ids):
    finished = {each.id for each in entries(site, "cleanup over")}
    expected = [each for each in request_ids if each.startswith("cleanup")]
    return none_of(f"unfinished cleanups among {len(expected)}", set(expected) - finished)


def _exits_in_time(stubborn, pids, stopped_at):
    site = stubborn.site
    exits = {each.id: each.at for each in entries(site, "exit") if each.is_held}
    entered = [each for each in entries(site, "enter") if each.pid in pids]
    seconds = [(each.key, exits.get(each.id, math.inf) - stopped_at) for each in entered]
    limit = stubborn.default("shutdown_timeout") + 5
    last = max(each for _, each in seconds)
    text = f"of {len(seconds)} exits, the last after {last:.1f} s, those later than {limit} s"
    return none_of(text, (each for each in seconds if each[1] > limit))


def _threads_write_alone(site):
    """No token fences files, so a ring must neither dump them nor start their key meanwhile."""
    writes = spans(site, "write")
    last_lines = {each.id: each.at for each in entries(site, "wrote")}
    ends = {each.id: each.until or last_lines[each.id] for each in writes}  # a stop kills threads
    dumps = spans(site, "dump")
    starts = entries(site, "enter")
    dumped = (
        write.id
        for write, dump in product(writes, dumps)
        if (dump.worker, dump.vnode) == (write.worker, write.vnode)
        and write.at < (dump.until or math.inf)
        and dump.at < ends[write.id]
    )
    restarted = (
        write.id
        for write, start in product(writes, starts)
        if start.key == write.key and write.at < start.at < ends[write.id]
    )
    return [
        none_of(f"of {len(writes)} threads, those that wrote during a dump", dumped),
        none_of("threads whose key started again while they wrote", restarted),
    ]


def _files_have_moved(site):
    files = site.directory.glob("worker-[12]/vnodes/*/*.written")
    complete = {each.stem for each in files if each.read_text().endswith("done\n")}
    written = {each.id for each in entries(site, "write")}
    return none_of(f"of {len(written)} files, those that have not moved whole", written - complete)


# -- a stop ----------------------------------------------------------------------------------------


async def _stopping(stubborn, begin_stop):
    """``begin_stop`` returns once the first worker's processes have been told to stop."""
    site = stubborn.site
    worker = site.workers[0]
    is_supervised = "gunicorn" in worker.command
    async with _stubborn_calls(stubborn, STOP_WRITING_SECONDS) as checks:
        pids = {each.pid for each in entries(site, "enter") if each.worker == worker.name}
        await begin_stop(worker)
        stopped_at = time.monotonic()
        if is_supervised:
            await eventually(lambda: pids.isdisjoint(children(worker.pid)), "the workers exit")
        else:
            await eventually(lambda: worker.has_exited, "the worker exits")
            worker.start()
            await asyncio.to_thread(worker.wait_until_listening)
        checks.append(_exits_in_time(stubborn, pids, stopped_at))
    return checks


async def _stop(site, router):
    async def terminate(worker):
        worker.send_signal(signal.SIGTERM)

    stubborn = StubbornSite(site, router)
    await stubborn.add(3)
    return await _stopping(stubborn, terminate)


async def _recycle(site, router):
    async def keep_asking(url):
        async with new_session() as session:
            while True:
                with suppress(aiohttp.ClientError):
                    async with session.get(url) as response:
                        await response.read()

    async def exhaust(worker):
        asking = asyncio.create_task(keep_asking(f"{url_of(worker)}/ping"))
        await eventually(lambda: "Maximum request limit" in worker.output, "the limit")
        asking.cancel()

    stubborn = StubbornSite(site, router)
    await stubborn.add(1, f"--max-requests={REQUESTS_MAX}", server="gunicorn")
    await stubborn.add(2, server="gunicorn")
    return await _stopping(stubborn, exhaust)


async def _reload(site, router, processes):
    async def hang_up(worker):
        worker.send_signal(signal.SIGHUP)

    stubborn = StubbornSite(site, router)
    await stubborn.add(1, f"--workers={processes}", server="gunicorn")
    await stubborn.add(2, server="gunicorn")
    return await _stopping(stubborn, hang_up)


async def end_stop(site):
    return await _stop(site, Router)


async def ring_end_stop(site):
    return await _stop(site, RingRouter)


async def end_recycle(site):
    return await _recycle(site, Router)


async def ring_end_recycle(site):
    return await _recycle(site, RingRouter)


async def end_reload(site):
    return await _reload(site, Router, processes=2)


async def ring_end_reload(site):
    return await _reload(site, RingRouter, processes=1)


# -- a move and a loss -----------------------------------------------------------------------------


async def _leave(stubborn):
    began = time.monotonic()
    await asyncio.to_thread(stubborn.ring.leave, stubborn.site.workers[0])
    print(f"the worker has left after {time.monotonic() - began:.1f} s")


async def ring_end_move(site):
    stubborn = StubbornSite(site, RingRouter)
    await stubborn.add(3)
    async with _stubborn_calls(stubborn, MOVE_WRITING_SECONDS) as checks:
        await _leave(stubborn)
    return [*checks, _files_have_moved(site)]


async def _outage(site, router):
    def have_joined_again():
        serving = {each.worker for each in entries(site, "enter") if each.id not in entered}
        return serving >= {each.name for each in site.workers[:2]}

    stubborn = StubbornSite(site, router)
    await stubborn.add(3)
    seconds = stubborn.default("ttl") + 5
    # The threads outlast the lifespans' exits and the cancellations, and a move begins meanwhile.
    async with _stubborn_calls(stubborn, seconds + 25) as checks:
        entered = {each.id for each in entries(site, "enter")}
        with paused(*(each.pid for each in site.nodes)):
            await asyncio.sleep(seconds)
        if stubborn.ring:
            # A worker cannot leave before another one has joined again.
            await eventually(have_joined_again, "keys start again")
            await _leave(stubborn)
    exited = {each.id for each in entries(site, "exit")}
    checks.append(none_of(f"of {len(entered)} lost keys, those without an exit", entered - exited))
    return [*checks, _files_have_moved(site)] if stubborn.ring else checks


async def end_outage(site):
    return await _outage(site, Router)


async def ring_end_outage(site):
    return await _outage(site, RingRouter)
