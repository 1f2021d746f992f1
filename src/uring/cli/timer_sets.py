"""Reads timer sets, their timers, workers and calls of ``on_give_up``, for ``uring timers``."""

import time
from collections.abc import Iterator
from contextlib import suppress
from itertools import batched, islice
from typing import Any

from attrs import frozen

from uring.cli import exit_codes
from uring.cli.exit_codes import Stop
from uring.cli.job_history import traceback_text
from uring.cli.output import one_line
from uring.cli.progress import warn
from uring.client import Timer
from uring.client.calls.job_summary import omissions, read_summary, recent_names
from uring.client.internal import context_of, requester_of
from uring.client.jobs.store import ClientStore
from uring.client.jobs.timers.records import as_timer
from uring.client.sync import Client
from uring.core.recipes.jobs.timer_limits import PublishedLimits
from uring.core.recipes.jobs.timer_status import GIVEN_UP, RUNNING, NextAttempt
from uring.core.recipes.jobs.timer_store import SCANNED_MAX, Scan, Versioned, get_many
from uring.core.recipes.jobs.timers import ClaimInfo, Record, TimerKeys, WorkerInfo
from uring.errors import Forbidden, NotFound, UringError
from uring.utils.inputs.local_time import local_time
from uring.utils.inputs.misspellings import suggestion
from uring.utils.runtime import threaded


def _exists(client: Client, set_name: str) -> bool:
    client.timers(set_name)  # validates the name
    try:
        return bool(client.page(TimerKeys(set_name).prefix, limit=1).items)
    except Forbidden:  # The token may not read the whole set, so assume that the set exists.
        return True


def read_sets(client: Client) -> list[dict[str, Any]]:
    """Return the timer sets that could be counted, and warn about the others."""
    summary = threaded.run(read_summary(requester_of(client), "timers"))
    for subject, reason in omissions(summary):
        warn(f"the list leaves out {subject}: {reason}")
    return list(summary["timers"])


def list_timers(
    client: Client, set_name: str, prefix: str, limit: int | None
) -> tuple[list[Timer], list[str]]:
    """Return up to ``limit`` timers: the readable ones, and the names of the others."""
    client.timers(set_name)  # validates the name
    start = TimerKeys(set_name).timer
    timers = []
    unreadable = []
    for item in islice(client.keys(start + prefix), limit):
        name = item.key.removeprefix(start)
        if (record := Record.of(item)) is None:
            unreadable.append(name)
        else:
            timers.append(as_timer(name, record))
    return timers, unreadable


def failed_timers(client: Client, set_name: str, prefix: str) -> Iterator[Timer]:
    """Yield the timers whose last attempt has failed."""
    keys = TimerKeys(set_name)
    context = context_of(client)
    store = ClientStore(context.calls, context.runtime)
    for failures in batched(client.keys(keys.failed + prefix), SCANNED_MAX, strict=False):
        names = [item.key.removeprefix(keys.failed) for item in failures]
        items = threaded.run(_read_timers(store, keys.timer, names))
        for name in names:
            if (record := Record.of(items.get(name))) and (timer := as_timer(name, record)).error:
                yield timer


async def _read_timers(store: ClientStore, prefix: str, names: list[str]) -> dict[str, Versioned]:
    """Read timers by their sorted names.  A scan is much cheaper for those that are neighbors."""
    (following,) = await store.scan([Scan(prefix, prefix + names[0], True, len(names))])
    found = {key.removeprefix(prefix): item for key, item in following.items.items()}
    return found | await get_many(store, prefix, [name for name in names if name not in found])


def _similar(client: Client, set_name: str) -> str:
    with suppress(UringError):  # the token or the node may not allow listing the sets
        return suggestion(set_name, threaded.run(recent_names(requester_of(client), "timers")))
    return ""


def unknown_set(client: Client, set_name: str) -> str:
    """Return an error message if the timer set does not exist, or "" if it does."""
    if _exists(client, set_name):
        return ""
    return f"there is no set of timers {set_name!r}{_similar(client, set_name)}"


def require_set(client: Client, set_name: str) -> None:
    if message := unknown_set(client, set_name):
        raise Stop(exit_codes.NOT_FOUND, message)


def warn_if_unknown(client: Client, set_name: str) -> None:
    """Warn if the set does not exist.

    Use this instead of :func:`require_set` in commands that scripts expect to succeed even if the
    set has no timers.
    """
    if message := unknown_set(client, set_name):
        warn(message)


def warn_if_misspelt(client: Client, set_name: str) -> None:
    """Warn before creating a new set whose name is similar to an existing set's."""
    if not _exists(client, set_name) and (similar := _similar(client, set_name)):
        warn(f"the set of timers {set_name!r} is new{similar}")


@frozen
class Workers:
    """The current activity of a set's workers."""

    running: set[str]
    """The names of the timers that live workers are currently running."""
    interrupted: dict[str, int]
    """Maps each timer whose worker died mid-run to the attempt's start time, in milliseconds."""
    limits: PublishedLimits

    def is_due(self, timer: Timer) -> bool:
        if timer.next_attempt is None or timer.name in self.running:
            return False
        return timer.next_attempt.timestamp() <= time.time()

    def status(self, timer: Timer) -> str:
        if timer.name in self.running:
            return RUNNING
        if timer.name in self.interrupted:
            attempt = NextAttempt(self.interrupted[timer.name], is_interrupted=True)
        elif timer.next_attempt is None:
            return GIVEN_UP
        else:
            start = round(timer.next_attempt.timestamp() * 1000)
            is_retry = bool(timer.error and timer.attempts)
            attempt = NextAttempt(start, timer.concurrency_key, is_retry, timer.snoozes > 0)
        return attempt.status(self.limits, int(time.time() * 1000))

    def condition(self, timer: Timer) -> str:
        status = self.status(timer)
        return status if timer.error is None else f"{status}, last error: {timer.error}"


def read_workers(client: Client, set_name: str, prefix: str) -> Workers:
    keys = TimerKeys(set_name)
    claims = list(client.keys(keys.run + prefix))
    workers = list(client.keys(keys.worker))
    alive = {item.key for item in workers}
    running = set()
    interrupted = {}
    for item in claims:
        name = item.key.removeprefix(keys.run)
        if (claim := ClaimInfo.of(item)) is None:
            continue
        if keys.worker_key(claim.lease) in alive:
            running.add(name)
        else:
            interrupted[name] = claim.started
    infos = {item.key: WorkerInfo.of(item) for item in workers}
    full = {item.key: item.value for item in client.keys(keys.full)}
    slots = [item.key for item in client.keys(keys.keyed.slot)]
    is_paused = client.timers(set_name).is_paused()
    return Workers(running, interrupted, PublishedLimits.of(keys, infos, full, slots, is_paused))


def read_calls(client: Client, set_name: str, timer: str) -> list[dict[str, Any]]:
    """Return the calls that have not succeeded yet."""
    fields = {"name": set_name, "timer": timer}
    try:
        found = threaded.run(requester_of(client)("GetTimer", fields))
    except NotFound:
        return []
    except Forbidden as error:
        warn(f"calls of on_give_up are not shown: {error}")
        return []
    if found.get("more_give_up_calls"):
        warn("the timer may have more calls of on_give_up than are shown")
    return list(found.get("give_up_calls", ()))


def call_text(call: dict[str, Any]) -> str:
    lines = {
        "callback": f"on_give_up is {call['status']}",
        "run id": call["run_id"],
        "since": local_time(call["since"]),
        "attempts": call["attempts"],
        "next": local_time(call["next"]),
        "error": call["error"],
    }
    text = "\n".join(f"{label:9} {one_line(value)}" for label, value in lines.items() if value)
    return f"{text}\n\n{traceback_text(call['traceback'])}" if call["traceback"] else text
