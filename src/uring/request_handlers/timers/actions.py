"""Operator actions on timers.

One timer can be triggered, retried or cancelled.  A whole set can be paused and resumed, and its
timers retried or cancelled in bulk.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from functools import partial
from typing import Literal, TypeAlias

from uring.core.auth.permissions import Permission
from uring.core.engine.interface import Engine
from uring.core.engine.requests import ATTEMPTS, read
from uring.core.keyspace.records import CLIENT
from uring.core.recipes.timer_cancellation import Cancellation
from uring.core.recipes.timer_filters import TimerFilter, TimerSearch, TimerState
from uring.core.recipes.timer_store import SCANNED_MAX, get_many
from uring.core.recipes.timers import Pause, Record, TimerKeys, ignoring_pause
from uring.errors import BadRequest, Conflict, NotFound, Overloaded
from uring.request_handlers.arguments import Arguments, ChangingTask, Outcome
from uring.request_handlers.named_sets import prefix_range
from uring.request_handlers.timers.search import (
    PAGE_TIMERS_MAX,
    ConcurrencyKey,
    Cursor,
    NamePart,
    Search,
    find_names,
)
from uring.request_handlers.timers.store import EngineStore, cursor_for, name_in_cursor
from uring.request_handlers.timers.stored_timers import StoredTimer, read_timers
from uring.request_handlers.timers.unknown_sets import require_set, set_warning
from uring.utils.batching import batched

NAMES_PER_TXN = 16
"""The number of timers per transaction, low enough that the largest fit in one etcd request."""

Changes: TypeAlias = dict[str, str | None]


class SteerTimer(ChangingTask, frozen=True):
    name: str
    timer: str
    action: Literal["trigger", "retry", "cancel"]
    caller: str
    """Who made the request.  The timer's history records this name as the action's author."""

    async def run(self, engine: Engine) -> Outcome:
        keys = _writable(engine, self.name)
        try:
            if self.action != "cancel":
                await _update(engine, keys, [self.timer], partial(self._changes, keys))
            elif not await self._cancel(EngineStore(engine), keys):
                raise self._missing()
        except NotFound:
            await require_set(engine, self.name)
            raise
        return 200, {"name": self.timer}, None

    async def _cancel(self, store: EngineStore, keys: TimerKeys) -> int:
        cancellation = Cancellation(
            store, keys, TimerFilter(), self.caller, int(time.time() * 1000)
        )
        return await cancellation.cancel(await get_many(store, keys.timer, [self.timer]))

    def _missing(self) -> NotFound:
        return NotFound(f"the set {self.name!r} has no timer {self.timer!r}")

    def _changes(self, keys: TimerKeys, stored: StoredTimer) -> Changes:
        name = self.timer
        old = Record.of(stored.timer)
        now = int(time.time() * 1000)
        if stored.timer is None:
            raise self._missing()
        if old is None:
            raise Conflict(f"this node cannot read the timer {name!r}; set it again, or cancel it")
        if stored.claim is not None:
            raise Conflict(f"an attempt of the timer {name!r} has not finished yet")
        if self.action == "trigger":
            new = old.trigger(now)
        elif (new := old.retry(now)) == old:
            raise Conflict(f"the timer {name!r} has no failed run to retry")
        return {} if new == old else keys.changes(name, old, new)


class FailedTimers(Arguments, frozen=True):
    prefix: NamePart = ""
    cursor: Cursor = ""


class RetryFailed(ChangingTask, frozen=True):
    """Retry one page of a set's failed timers."""

    name: str
    chosen: FailedTimers

    async def run(self, engine: Engine) -> Outcome:
        keys = _writable(engine, self.name)

        def retry(stored: StoredTimer) -> Changes:
            old = Record.of(stored.timer)
            new = old if old is None or stored.claim else old.retry(int(time.time() * 1000))
            return {} if new == old else keys.changes(stored.name, old, new)

        search = Search(self.chosen.prefix, "", "failed", self.chosen.cursor, PAGE_TIMERS_MAX)
        names, cursor = await find_names(engine, keys, search)
        count = 0
        for batch in batched(names, NAMES_PER_TXN):
            count += await _update(engine, keys, batch, retry)
        warning = {} if names else await set_warning(engine, self.name)
        return 200, {"count": count, "cursor": cursor, **warning}, None


class PauseTimers(ChangingTask, frozen=True):
    name: str
    caller: str

    async def run(self, engine: Engine) -> Outcome:
        keys = _writable(engine, self.name)
        await require_set(engine, self.name)
        pause = Pause(since=int(time.time() * 1000), by=self.caller)
        await EngineStore(engine).commit({keys.paused: 0}, {keys.paused: pause.encode()})
        (workers,) = await read(engine, prefix_range(keys.worker))
        return 200, {"ignored_by": ignoring_pause(workers.items)}, None


class ResumeTimers(ChangingTask, frozen=True):
    name: str

    async def run(self, engine: Engine) -> Outcome:
        keys = _writable(engine, self.name)
        await require_set(engine, self.name)
        await EngineStore(engine).commit({}, {keys.paused: None})
        return 200, {"name": self.name}, None


class ChosenTimers(Arguments, frozen=True):
    prefix: NamePart | None = None
    concurrency_key: ConcurrencyKey | None = None
    state: TimerState | None = None
    cursor: Cursor = ""
    dry_run: bool = False


class CancelTimers(ChangingTask, frozen=True):
    """Cancel one page of matching timers, or only count them in a dry run."""

    name: str
    chosen: ChosenTimers
    caller: str

    async def run(self, engine: Engine) -> Outcome:
        chosen = self.chosen
        if (chosen.prefix, chosen.concurrency_key, chosen.state) == (None, None, None):
            raise BadRequest(
                'give a prefix, concurrency_key or state; {"prefix": ""} cancels all timers'
            )
        keys = _writable(engine, self.name)
        # Only the first request checks that the set exists.  By the time of a later page, the
        # cancellations may have removed all of the set's keys.
        if not chosen.cursor:
            await require_set(engine, self.name)
        now = int(time.time() * 1000)
        store = EngineStore(engine)
        wanted = TimerFilter(chosen.prefix or "", chosen.concurrency_key, chosen.state, now)
        search = TimerSearch(store, keys, wanted)
        after = name_in_cursor(chosen.cursor)
        if chosen.dry_run:
            timers, cursor = await search.page(after, SCANNED_MAX)
            return 200, {"count": len(timers), "cursor": cursor_for(cursor)}, None
        timers, cursor = await search.page(after, PAGE_TIMERS_MAX)
        # Large records end a scan early.  If all of them match, filling the page has a known cost.
        while not wanted.depends_on_record and cursor and 0 < len(timers) < PAGE_TIMERS_MAX:
            more, cursor = await search.page(cursor, PAGE_TIMERS_MAX - len(timers))
            timers |= more
        count = await Cancellation(store, keys, wanted, self.caller, now).cancel(timers)
        return 200, {"count": count, "cursor": cursor_for(cursor)}, None


def _writable(engine: Engine, name: str) -> TimerKeys:
    """Return the set's key layout, or raise Forbidden if the client may not write to the set.

    Checking up front rejects an unauthorized action even if it would have changed nothing.
    """
    keys = TimerKeys(name)
    engine.require(Permission("write", ((CLIENT + keys.prefix.encode(), b""),)))
    return keys


async def _update(
    engine: Engine, keys: TimerKeys, names: Sequence[str], plan: Callable[[StoredTimer], Changes]
) -> int:
    """Commit the changes that ``plan`` returns for each timer, retrying on conflicts.

    Return the number of timers that were changed.
    """
    for _ in range(ATTEMPTS):
        planned = [(it, new) for it in await read_timers(engine, keys, names) if (new := plan(it))]
        if not planned:
            return 0
        expected = {
            key: it for stored, _ in planned for key, it in _revisions(keys, stored).items()
        }
        changes = {key: value for _, each in planned for key, value in each.items()}
        if await EngineStore(engine).commit(expected, changes):
            return len(planned)
    raise Overloaded("the timers are changing too often; try again later")


def _revisions(keys: TimerKeys, stored: StoredTimer) -> dict[str, int]:
    items = {keys.timer: stored.timer, keys.run: stored.claim}
    return {kind + stored.name: item.mod_revision if item else 0 for kind, item in items.items()}
