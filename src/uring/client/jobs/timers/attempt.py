"""One attempt of a timer: its claim, the start of its job, and the result that its release stores.

The methods of :class:`Attempt` are in the order in which they run.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Any

from msgspec.structs import replace

from uring.client.errors import InvalidValue
from uring.client.jobs.error_text import describe_error
from uring.client.jobs.execution import Execution, Progress
from uring.client.jobs.results import Result
from uring.client.jobs.run import Run
from uring.client.jobs.timers.due_queue import Due, DueQueue
from uring.client.jobs.timers.exchange import Found, Step, all_hold
from uring.client.jobs.timers.isolation_mark import mark_claim
from uring.client.jobs.timers.release import RETRY_MS, Release, Transition
from uring.client.jobs.timers.state import WorkerState
from uring.client.lease_renewal import HeldLease
from uring.client.results import Item, parse_item
from uring.client.transactions import compare, delete_op, get_op, put_op
from uring.recipes.due_times import is_known_zone
from uring.recipes.timers import ClaimInfo, Record


class Attempt(Step):
    """As a step of the exchange, this is the claim.  It occupies a slot until the job has ended."""

    def __init__(self, state: WorkerState, due: Due, info: ClaimInfo, lease: HeldLease) -> None:
        self.name = due.name
        self.has_slot = True
        self._state = state
        self._due = due
        self._info = info
        self._lease = lease
        self._key = state.keys.run + due.name
        self._token = 0
        self._execution: Execution | None = None
        state.busy += 1

    # -- 1. the claim replaces the timer's entry in the index ------------------------------------

    def plan(self) -> bool:
        state = self._state
        if not self.operations:
            due = self._due
            keys = state.keys
            self._value = self._info.encode()
            self.characters = len(self._value)
            timer = keys.timer + self.name
            self.reads = (timer, keys.history + self.name) if state.keep else (timer,)
            self.conditions = (
                compare(due.key, "revision", due.revision),
                compare(self._key, "revision", 0),
                state.is_registered,  # nobody looks for the claims of a former worker
            )
            claim = put_op(self._key, self._value)
            self.operations = (*map(get_op, self.reads), delete_op(due.key), claim)
        return self._lease is state.session.lease

    def on_success(self, revision: int, results: Sequence[Any]) -> None:
        timer = results[0] and parse_item(results[0])
        history = results[1] and parse_item(results[1]) if len(self.reads) > 1 else None
        self._start(revision, timer, history)

    def on_conflict(self, found: Found) -> bool:
        state = self._state
        is_still_due, _, is_registered = self.conditions
        claim = found.get(self._key)
        if claim is not None and claim.value == self._value:  # the reply to the claim was lost
            history = found.get(state.keys.history + self.name)
            self._start(claim.revision, found.get(self.reads[0]), history)
        elif not all_hold([is_registered], found):
            if self._lease is state.session.lease:
                state.session.lose_lease("the lease expired or was revoked")
        else:
            state.queue.lose(self._due, self._info.started, state.session.clock.now_ms())
            if claim is not None and all_hold([is_still_due], found):
                state.exchange.add(_RedundantEntry(state.queue, self._due, claim))
        return False

    def on_end(self) -> None:
        if not self._token:
            self._state.queue.put_back(self._due)  # unless it was lost to another worker
            self._free_slot()
            self._finish()

    # -- 2. the job starts -----------------------------------------------------------------------

    def _start(self, token: int, timer: Item | None, history: Item | None) -> None:
        state = self._state
        info = self._info
        state.queue.forget(self._due)
        self._token = token
        is_own = [compare(self._key, "created", token)]
        self._release = Release(state, self.name, info, is_own, timer, history, self._finish)
        record = self._release.record
        if (
            record is None
            or (record.id, record.start, record.failed) != (info.id, self._due.time, False)
            or not is_known_zone(record.timetable.zone)
        ):
            self._send_release(lambda unchanged: unchanged)  # this corrects the index
            return
        try:
            begun = record.begin(info.started)
            due = begun.timetable.as_datetime(begun.due)
            data = begun.decode_data()
        except InvalidValue as error:
            state.log_error(self.name, f"cannot run: {error}")
            later = state.session.clock.now_ms() + RETRY_MS
            text = describe_error(error)
            self._send_release(partial(replace, start=later, error=text, traceback=None))
            return
        lease = self._lease
        run = Run(
            state.context, lease, self._key, state.name, begun.run_id, due, begun.attempts, token
        )
        run.timer = self.name
        run.data = data
        progress = Progress(begun.counted_attempts, begun.failures, begun.crashes, begun.snoozes)
        execution = Execution(state.job, run, lease, progress, partial(self._on_result, begun))
        execution.in_thread = state.threads.run
        self._execution = execution
        if lease is not state.session.lease:
            run._lose("its lease expired or was revoked")
        execution.start(partial(mark_claim, state, self.name, info, token, lease))

    # -- 3. the job has ended, and the release stores its result ---------------------------------

    def _on_result(self, begun: Record, result: Result) -> None:
        now = self._state.session.clock.now_ms()
        retry_at = 0 if result.retry_in is None else now + result.retry_in
        new: Record | None
        if result.is_interrupted:
            new = begun.interrupt(retry_at)
        elif result.is_blocked:
            new = begun.postpone(retry_at)
        elif result.is_snoozed:
            new = begun.snooze(retry_at)
        else:
            new = begun.end(now, result.error, result.retry_in, result.exits)
            new = new and replace(new, traceback=result.traceback)
        if not result.is_snoozed:
            self._release.ended = begun, result
        # The data of a recurring timer may have been updated during the run.
        self._send_release(lambda current: new and new.with_options_of(current))

    def _send_release(self, transition: Transition) -> None:
        self._release.transition = transition
        self._free_slot()  # first, so that the next claim shares the transaction
        self._state.exchange.add(self._release)

    def _free_slot(self) -> None:
        self.has_slot = False
        self._state.busy -= 1

    def _finish(self) -> None:
        if self._execution is not None:
            self._execution.finish()
        self._state.job.isolation.release(self._due.entry.crashes)


class _RedundantEntry(Step):
    """Deletes an index entry of a running timer, whose release will write the right one."""

    def __init__(self, queue: DueQueue, due: Due, claim: Item) -> None:
        self.name = due.name
        self.conditions = [
            compare(due.key, "revision", due.revision),
            compare(claim.key, "created", claim.created),
        ]
        self.operations = [delete_op(due.key)]
        self._queue = queue
        self._due = due

    def plan(self) -> bool:
        return True

    def on_conflict(self, found: Found) -> bool:
        if all_hold(self.conditions[:1], found):  # the run has ended meanwhile
            self._queue.restore(self._due)
        return False
