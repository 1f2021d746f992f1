"""Finds the running timers whose jobs seem to hang, for the summary of a timer set."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress

from uring.core.engine.interface import Engine
from uring.core.keyspace.commands import RangeResult
from uring.core.recipes.retry_and_crash_rules import HANGING_SECONDS
from uring.core.recipes.timer_status import is_late
from uring.core.recipes.timers import ClaimInfo, Keys, Record, WorkerInfo
from uring.request_handlers.named_sets import read_keys


async def delaying_next_run(
    engine: Engine, keys: Keys, running: Sequence[tuple[ClaimInfo, str]], now: int, is_stale: bool
) -> dict[str, str]:
    """Find recurring timers that have been running so long that their next run is late.

    Return a dictionary that maps each such timer's name to a description of the problem.
    """
    blocking = {}
    for claim, name in running:
        if not is_late(claim.started, now):
            break
        (found,) = await read_keys(engine, [keys.timer + name], is_stale)
        record = Record.of(found)
        if record is None or not record.is_recurring:
            continue
        with suppress(ValueError):  # Skip the timer if this machine does not know its time zone.
            if is_late(record.timetable.after(claim.started), now):
                seconds = (now - claim.started) // 1000
                blocking[name] = f"it has been running for {seconds} s in {claim.process}"
    return blocking


def without_time_limit(
    keys: Keys, running: Sequence[tuple[ClaimInfo, str]], workers: RangeResult, now: int
) -> dict[str, str]:
    """Describe the timers whose jobs have no time limit, and have been running for a long time.

    Such a job may be the real reason why limited timers wait.  If it blocks its event loop, its
    worker cannot report that, keeps its lease, and still seems to have spare capacity.
    """
    infos = {item.key: WorkerInfo.of(item) for item in workers.items}
    found = {}
    for claim, name in running:
        worker = infos[keys.worker_key(claim.lease).encode()]
        seconds = (now - claim.started) // 1000
        if worker and worker.may_hang and seconds >= HANGING_SECONDS:
            found[name] = (
                f"it has been running for {seconds} s in {claim.process} without a time limit, "
                "while limited timers are overdue"
            )
    return found
