"""Moves and lost disks with Litestream beside each worker: ``tox -e litestream``.

Clients keep writing to 200 MB of SQLite.  One worker becomes three and then two, with ten kills
during transfers, and once more without kills.  Then one disk is deleted, and later both, and the
guide's commands restore them.
"""

import asyncio
import shutil
import sys
import time
from collections import Counter
from contextlib import suppress

from tests.long.routers import RING
from tests.long.routers.litestream_site import LitestreamSite
from tests.long.routers.load import counting
from tests.long.routers.site import running_site
from tests.long.runner import Parser, Report, none_of
from tests.support.programs import killed
from tests.support.servers import require_servers
from tests.support.waiting import wait_until
from uring.errors import NotFound

KEYS = [f"key-{number}" for number in range(40)]
KEY_BYTES = 5_000_000
KILLS_PER_CHANGE = 5
PAUSE_SECONDS = 0.4
LAG_SECONDS = 15
"""A write that is older than this must be in the backup."""


def _is_receiving(machine, since):
    with suppress(FileNotFoundError):
        parts = machine.disk.glob("vnodes/.incoming-*/*.part")
        return any(each.stat().st_ctime > since for each in parts)
    return False


def _wait_for_transfer(receivers):
    """Return a machine at which files are arriving."""
    now = time.time()
    return wait_until(
        lambda: next((each for each in receivers if _is_receiving(each, now)), None),
        "a transfer",
        interval=0.005,
    )


def _kill_during_transfers(sender, receivers):
    # The receivers come last, because one of them can finish its transfers while the other is down.
    for turn in range(KILLS_PER_CHANGE):
        receiver = _wait_for_transfer(receivers)
        victim = sender if turn < KILLS_PER_CHANGE // 2 else receiver
        with killed(victim):
            print(f"killed {victim.name} in a transfer to {receiver.name}", flush=True)


def _grow_and_shrink(ring):
    (first,) = ring.site.workers
    second = ring.add_machine()
    third = ring.add_machine()
    _kill_during_transfers(first, [second, third])
    ring.wait_until_balanced()
    time.sleep(LAG_SECONDS)  # so that the returning vnodes have changed
    ring.run(f"uring ring remove {third.name} --ring {RING}")
    _kill_during_transfers(third, [first, second])
    _stop_when_drained(ring, third)
    # The kills have restarted each Litestream.  It must also notice a vnode's return without that.
    ring.start(third)
    ring.wait_until_balanced()
    ring.run(f"uring ring remove {third.name} --ring {RING}")
    _stop_when_drained(ring, third)


def _stop_when_drained(ring, machine):
    def has_left():
        with suppress(NotFound):
            ring.ring.kept_copies(machine.name)
            return False
        return True

    wait_until(lambda: ring.ring.wait(1), "the last move")
    wait_until(has_left, "its departure")  # or it would go on leaving after its next start
    machine.stop()


def _lose_and_recover(ring, machines, replies):
    """Return the age of each acknowledged write that the lost machines had not replicated."""
    time.sleep(LAG_SECONDS)
    for machine in machines:
        machine.kill()
    lost_at = time.monotonic()
    keys = {file.stem for each in machines for file in each.disk.glob("vnodes/*/*.sqlite3")}
    replicated = set().union(*map(ring.replicated_writes, machines))
    ages = {
        write: lost_at - reply.ended
        for write, reply in _acknowledged(replies).items()
        if reply.key in keys and write not in replicated
    }
    for machine in machines:
        shutil.rmtree(machine.disk)
    ring.recover(machines)
    earlier = len(replies)
    wait_until(
        lambda: {key for key, _ in _acknowledged(replies[earlier:])} == {*KEYS}, "all tenants"
    )
    return ages


def _acknowledged(replies):
    return {(each.key, each.data["id"]): each for each in list(replies) if each.status == 200}


def _none_looks_new(replies):
    print("responses:", dict(Counter(str(each.status) for each in replies)), flush=True)
    new = (each.key for each in _acknowledged(replies).values() if each.data["is_first"])
    return none_of("tenants that have looked new", new)


async def run(site, report):
    ring = LitestreamSite(site)
    await asyncio.to_thread(ring.adopt, KEYS, KEY_BYTES)
    await asyncio.to_thread(ring.add_machine().wait_until_listening)
    async with counting(site.url, len(KEYS), PAUSE_SECONDS) as replies:
        await asyncio.to_thread(_grow_and_shrink, ring)
    report.check([_none_looks_new(replies), *ring.check_files(replies)])

    expected = _acknowledged(replies)
    for machines in (site.workers[:1], site.workers[:2]):
        print("losing", *(each.name for each in machines), flush=True)
        async with counting(site.url, len(KEYS), PAUSE_SECONDS) as replies:
            ages = await asyncio.to_thread(_lose_and_recover, ring, machines, replies)
        expected |= {write: it for write, it in _acknowledged(replies).items() if write not in ages}
        overdue = (write for write, age in ages.items() if age > LAG_SECONDS)
        report.check([none_of(f"overdue writes among {len(ages)} unreplicated ones", overdue)])
        report.check([_none_looks_new(replies), *ring.check_files(expected.values())])


if __name__ == "__main__":
    Parser(__doc__).parse_args()
    require_servers("nginx")
    if shutil.which("litestream") is None:
        sys.exit("This run needs Litestream 0.5 on the PATH.")
    with Report() as report, report.scenario("litestream") as folder, running_site(folder) as site:
        asyncio.run(run(site, report))
