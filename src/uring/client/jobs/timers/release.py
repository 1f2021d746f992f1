"""The step that deletes a timer's claim, and updates its record, its index and its history."""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeAlias

from msgspec.structs import replace

from uring.client.jobs.results import Result
from uring.client.jobs.timers.changes import as_operations
from uring.client.jobs.timers.exchange import Found, Operations, Step, all_hold
from uring.client.jobs.timers.state import WorkerState
from uring.client.results import Item
from uring.client.transactions import compare
from uring.recipes.retry_and_crash_rules import GIVEN_UP, INTERRUPTED, outcome_of
from uring.recipes.timer_history import Event, add_event
from uring.recipes.timers import ClaimInfo, Entry, Record

RETRY_MS = 30_000
"""How long a timer waits if this worker cannot use its record."""
Transition: TypeAlias = Callable[[Record], Record | None]


class Release(Step):
    """Applies :attr:`transition` to the claimed timer, as long as the conditions ``is_own`` hold.

    ``timer`` and ``history`` are the keys as last seen.  If they have changed, for example because
    the timer was set again, the step is planned again with their current values.
    """

    transition: Transition
    can_wait = True

    def __init__(
        self,
        state: WorkerState,
        name: str,
        info: ClaimInfo,
        is_own: Operations,
        timer: Item | None,
        history: Item | None,
        on_end: Callable[[], None],
    ) -> None:
        self.name = name
        self.record = Record.of(timer)
        self.ended: tuple[Record, Result] | None = None
        """The record with which the attempt began, and its result.  None leaves no history."""
        self._state = state
        self._info = info
        self._is_own = is_own
        self._timer = timer
        self._history = history
        self._on_end = on_end
        self._has_space = True

    def plan(self) -> bool:
        state = self._state
        keys = state.keys
        name = self.name
        self.conditions = [*self._is_own, _is_unchanged(keys.timer + name, self._timer)]
        changes: dict[str, str | None] = {keys.run + name: None}
        if self.record is None and self._timer is not None:  # a later release may be able to run it
            state.log_error(name, "cannot run: this release cannot read its record")
            later = state.session.clock.now_ms() + RETRY_MS
            changes[keys.due_key(name, later)] = Entry(self._info.id).encode()
        else:
            changes |= keys.release(name, self.record, self._new_record())
            if state.keep and self.ended is not None and self._has_space:
                state.has_added_history = True
                self.conditions.append(_is_unchanged(keys.history + name, self._history))
                changes |= add_event(
                    keys, name, self._history, self._event(*self.ended), state.keep
                )
        self.operations = as_operations(changes)
        self.characters = sum(map(len, filter(None, changes.values())))
        return True

    def _new_record(self) -> Record | None:
        old = self.record
        if old is None:
            return None
        if old.id == self._info.id:
            return self.transition(old)
        # A timer that was set during the run keeps its due time, but shows the run's error.
        result = self.ended and self.ended[1]
        if result and result.error is not None and not result.is_interrupted:
            return replace(old, error=result.error, traceback=result.traceback)
        return old

    def _event(self, begun: Record, result: Result) -> Event:
        info = self._info
        now = self._state.session.clock.now_ms()
        has_duration = result.error not in (INTERRUPTED, GIVEN_UP)
        return replace(
            Event.about(begun, outcome_of(result.error), info.process, info.started, now),
            duration=round(result.seconds * 1000) if has_duration else None,
            error=result.error,
            traceback=result.traceback,
            is_skipped=result.is_skipped,
        )

    def on_conflict(self, found: Found) -> bool:
        keys = self._state.keys
        self._timer = found.get(keys.timer + self.name)
        self._history = found.get(keys.history + self.name)
        self.record = Record.of(self._timer)
        return all_hold(self._is_own, found)

    def on_full_cluster(self) -> None:
        self._has_space = False

    def on_end(self) -> None:
        self._on_end()


def _is_unchanged(key: str, item: Item | None) -> dict[str, object]:
    return compare(key, "revision", item.revision if item else 0)
