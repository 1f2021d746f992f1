"""Operator actions on a whole timer set: pause, resume and bulk cancellation."""

from __future__ import annotations

import time

from uring.core.engine.interface import Engine
from uring.core.engine.requests import read
from uring.core.recipes.timer_cancellation import Cancellation
from uring.core.recipes.timer_filters import TimerFilter, TimerSearch, TimerState
from uring.core.recipes.timer_store import SCANNED_MAX
from uring.core.recipes.timers import Pause, ignoring_pause
from uring.errors import BadRequest
from uring.request_handlers.arguments import Arguments, ChangingTask, Outcome
from uring.request_handlers.named_sets import prefix_range
from uring.request_handlers.timer_actions import writable
from uring.request_handlers.timer_search import PAGE_TIMERS_MAX, ConcurrencyKey, Cursor, NamePart
from uring.request_handlers.timer_sets import require_set
from uring.request_handlers.timer_store import EngineStore, cursor_for, name_in_cursor


class PauseTimers(ChangingTask, frozen=True):
    name: str
    caller: str

    async def run(self, engine: Engine) -> Outcome:
        keys = writable(engine, self.name)
        await require_set(engine, self.name)
        pause = Pause(since=int(time.time() * 1000), by=self.caller)
        await EngineStore(engine).commit({keys.paused: 0}, {keys.paused: pause.encode()})
        (workers,) = await read(engine, prefix_range(keys.worker))
        return 200, {"ignored_by": ignoring_pause(workers.items)}, None


class ResumeTimers(ChangingTask, frozen=True):
    name: str

    async def run(self, engine: Engine) -> Outcome:
        keys = writable(engine, self.name)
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
        keys = writable(engine, self.name)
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
