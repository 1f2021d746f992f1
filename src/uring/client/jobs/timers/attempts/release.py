"""The step that deletes a timer's claim, and updates its record, its index and its history."""

from abc import abstractmethod
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Any

from msgspec.structs import replace

from uring.client.errors import InvalidValue
from uring.client.jobs.batching import Found, Operations, Step, all_hold
from uring.client.jobs.execution import Execution
from uring.client.jobs.results import Result
from uring.client.jobs.store import as_operations
from uring.client.jobs.timers.queues.due_queue import Due
from uring.client.jobs.timers.state import WorkerState
from uring.client.results import Item
from uring.client.workers.error_text import describe_error
from uring.core.recipes.jobs.give_up_calls import add_call
from uring.core.recipes.jobs.retry_and_crash_rules import (
    GIVEN_UP,
    INTERRUPTED,
    outcome_of,
    short_error,
)
from uring.core.recipes.jobs.timer_endings import Ending, apparent_ending
from uring.core.recipes.jobs.timer_history import Event, add_event
from uring.core.recipes.jobs.timers import ClaimInfo, Entry, Record
from uring.core.recipes.quota_hints import Hint
from uring.core.recipes.transactions import compare, delete_op, get_op

RETRY_MS = 30_000
"""How many milliseconds a timer is postponed if this worker cannot read or use its record."""


class Release(Step):
    """The step that deletes a timer's claim, and updates its record with :meth:`_transition`.

    The step applies only while the conditions ``is_own`` hold.  ``timer`` and ``history`` are the
    stored items as last seen.  If they have changed, for example because the timer was set again,
    the step is planned again with their current values.
    """

    def __init__(
        self,
        state: WorkerState,
        name: str,
        info: ClaimInfo,
        token: int,
        is_own: Operations,
        timer: Item | None,
        history: Item | None,
    ) -> None:
        self.name = name
        self.record = Record.of(timer)
        self._ended: tuple[Record, Result] | None = None
        """The record at the start of the attempt, and its result; None to add no history entry."""
        self._state = state
        self._info = info
        self._token = token
        self._ending: Ending = "none"
        self._states_ending = False
        self._is_own = is_own
        self._timer = timer
        self._history = history
        self._has_space = True
        self._keeps_traceback = True
        self._generation = state.session.cluster.generation
        # Do not delay the release of a timer that has a concurrency key, because another timer may
        # be waiting for its slot.
        self.can_wait = info.concurrency_key is None

    @abstractmethod
    def _transition(self, current: Record) -> Record | None:
        """Return the timer's new record, or None to delete the timer."""

    def plan(self) -> bool:
        state = self._state
        if self._generation != state.session.cluster.generation:
            return False  # in a new cluster, another claim can have the same token
        keys = state.keys
        name = self.name
        self.conditions = [*self._is_own, _is_unchanged(keys.timer + name, self._timer)]
        changes: dict[str, str | None] = {keys.run + name: None}
        if (slot := keys.slot_key(self._info)) is not None:
            changes[slot] = None
        self._states_ending = False
        hints = []
        # Postpone a timer whose record is unreadable, because a worker of a newer release may be
        # able to run it.
        if self.record is None and self._timer is not None:
            state.log_error(name, "cannot run: this release cannot read its record")
            state.unusable.note_unreadable_record(name, RETRY_MS / 1000)
            later = state.session.clock.now_ms() + RETRY_MS
            changes[keys.due_key(name, later)] = Entry(self._info.id).encode()
        else:
            new = self._new_record()
            if new is not None and self._has_new_error(new):
                new = self._trimmed(new)
                if new != new.without_details():
                    hints.append(get_op(Hint.DETAILS.for_timers(keys.prefix)))
            self._states_ending = self._has_space and self._hides_ending(new)
            if self._states_ending:
                changes[keys.ending + name] = self._ending
            changes |= keys.release(name, self.record, new)
            if state.has_callback:
                changes |= self._give_up_call()
            if state.keep and self._ended is not None and self._has_space:
                state.has_added_history = True
                self.conditions.append(_is_unchanged(keys.history + name, self._history))
                changes |= add_event(
                    keys, name, self._history, self._event(*self._ended), state.keep
                )
        self.operations = as_operations(changes) + hints
        self.characters = sum(map(len, filter(None, changes.values())))
        return True

    def _new_record(self) -> Record | None:
        old = self.record
        if old is None:
            return None
        if old.id == self._info.id:
            new = self._transition(old)
            if old.is_triggered:
                # If this worker cannot use the timetable, the trigger stays for one that can.
                with suppress(InvalidValue):
                    return old.apply_trigger(new, self._state.session.clock.now_ms())
            return new
        # The timer was replaced during the run.  The new timer keeps its due time, but shows the
        # run's error.
        result = self._ended and self._ended[1]
        if result and result.error is not None and not result.is_interrupted:
            return replace(old, error=result.error, traceback=result.traceback)
        return old

    def _has_new_error(self, new: Record) -> bool:
        old = self.record
        if old is None or new.error is None:
            return False
        return (new.error, new.traceback) != (old.error, old.traceback)

    def _trimmed(self, new: Record) -> Record:
        if not self._has_space:
            return new.without_details()
        return new if self._keeps_traceback else replace(new, traceback=None)

    def _give_up_call(self) -> dict[str, str | None]:
        """Return the changes that store a call of ``on_give_up``, if this step gives the run up."""
        if self._ended is None or self.record is None or self.record.id != self._info.id:
            return {}
        begun, result = self._ended
        if result.error is None or result.is_interrupted or result.retry_in is not None:
            return {}
        state = self._state
        call_id = state.context.runtime.random_bytes(12).hex()
        now = state.session.clock.now_ms()
        error = result.error if self._has_space else short_error(result.error)
        return add_call(state.name, self.name, call_id, begun, error, now)

    def _hides_ending(self, new: Record | None) -> bool:
        """Return whether the attempt's outcome must be stored explicitly, in an ``ending/`` key.

        Nodes count outcomes by inferring them from how the timer's record changes.  The explicit
        key is needed only if that inference would be wrong.
        """
        was_set = self._timer is not None and self._timer.revision > self._token
        return apparent_ending(self._info.id, self.record, new, was_set) != self._ending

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

    def on_success(self, revision: int, results: Sequence[Any]) -> None:
        self._delete_ending()

    def _delete_ending(self) -> None:
        if self._states_ending:
            self._state.exchange.add(EndingRemoval(self._state, self.name))

    def on_conflict(self, found: Found) -> bool:
        keys = self._state.keys
        self._timer = found.get(keys.timer + self.name)
        self._history = found.get(keys.history + self.name)
        self.record = Record.of(self._timer)
        is_own = all_hold(self._is_own, found)
        if not is_own:
            self._delete_ending()  # an earlier try may have succeeded, and lost its reply
        return is_own

    def on_full_cluster(self) -> None:
        self._has_space = False


class EndingRemoval(Step):
    """The step that deletes a timer's ``ending/`` key, which tells nodes an attempt's outcome.

    Nodes count the outcome as soon as the key is stored, so it can be deleted immediately.  The
    step needs no conditions, because deleting the key twice is harmless.
    """

    can_wait = True

    def __init__(self, state: WorkerState, name: str) -> None:
        self.name = name
        self.operations = [delete_op(state.keys.ending + name)]


class OwnRelease(Release):
    """The step that releases this worker's own claim, and stores the result of the attempt."""

    def __init__(
        self,
        state: WorkerState,
        due: Due,
        info: ClaimInfo,
        token: int,
        timer: Item | None,
        history: Item | None,
    ) -> None:
        is_own = [compare(state.keys.run + due.name, "created", token)]
        super().__init__(state, due.name, info, token, is_own, timer, history)
        self.execution: Execution | None = None
        self._crashes = due.entry.crashes
        self._change: Callable[[Record], Record | None] = lambda unchanged: unchanged

    def queue_result(self, begun: Record, result: Result) -> None:
        self._change = partial(_after, begun, result, self._state.session.clock.now_ms())
        self._keeps_traceback = self._state.tracebacks.settle(begun, result)
        if not result.resumes_later:
            self._ended = begun, result
        if not (result.resumes_later or result.is_interrupted):
            self._ending = "succeeded" if result.error is None else "failed"
        self.queue()

    def queue_unusable(self, error: InvalidValue) -> None:
        """Release a timer that this worker cannot run, so that any worker can retry it later."""
        self._state.log_error(self.name, f"cannot run: {error}")
        later = self._state.session.clock.now_ms() + RETRY_MS
        self._change = partial(replace, start=later, error=describe_error(error), traceback=None)
        self.queue()

    def queue_deletion(self) -> None:
        self._change = lambda _: None
        self.queue()

    def queue(self) -> None:
        """Free the job's capacity in the worker, and queue this step for the next transaction."""
        self._state.busy -= 1  # before add(), so the next claim can join the same transaction
        self._state.exchange.add(self)

    def _transition(self, current: Record) -> Record | None:
        return self._change(current)

    def on_end(self) -> None:
        if self.execution is not None:
            self.execution.finish()
        self._state.job.isolation.release(self._crashes)


def _after(begun: Record, result: Result, now: int, current: Record) -> Record | None:
    """Return the timer's record after an attempt, or None if the timer should be deleted."""
    retry_at = 0 if result.retry_in is None else now + result.retry_in
    begun = replace(begun, disconnects=result.disconnects)
    new: Record | None
    if result.is_counted:
        new = begun.snooze_counted(retry_at)
    elif result.is_interrupted:
        new = begun.interrupt(retry_at)
    elif result.is_blocked:
        new = begun.postpone(retry_at)
    elif result.resumes_later:
        new = begun.snooze(retry_at)
    elif result.is_duplicate and begun.is_requested:
        new = begun.another_run(now)
    else:
        new = begun.end(now, result.error, result.retry_in, result.exits)
        new = new and replace(new, traceback=result.traceback)
    # The data of a recurring timer may have been updated during the run.
    return new and new.with_options_of(current)


def _is_unchanged(key: str, item: Item | None) -> dict[str, object]:
    return compare(key, "revision", item.revision if item else 0)
