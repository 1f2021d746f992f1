"""The step that claims a due timer, and then starts its job."""

from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any

from msgspec.structs import replace

from uring.client.errors import InvalidValue
from uring.client.jobs.batching import SHARED_CONDITIONS, Found, Step, all_hold
from uring.client.jobs.execution import AttemptCounts, Execution
from uring.client.jobs.results import Result
from uring.client.jobs.run import TimerRun
from uring.client.jobs.timers.attempts.release import OwnRelease
from uring.client.jobs.timers.queues.due_queue import Due
from uring.client.jobs.timers.rate_limits.grants import Choice
from uring.client.jobs.timers.state import WorkerState
from uring.client.leases.renewal import HeldLease
from uring.client.results import Item, parse_item
from uring.core.recipes.jobs.due_times import is_known_zone
from uring.core.recipes.jobs.keyed_timers import SlotInfo
from uring.core.recipes.jobs.timers import ClaimInfo, Record
from uring.core.recipes.transactions import compare, delete_op, get_op, put_op
from uring.utils.runtime.base import Condition


class Claim(Step):
    """The step that replaces a due timer's index entry with a claim, and then starts the job.

    A Claim counts towards the worker's concurrency limit from the moment it is created.
    """

    shared_conditions = SHARED_CONDITIONS

    def __init__(
        self, state: WorkerState, choice: Choice, info: ClaimInfo, lease: HeldLease
    ) -> None:
        due = choice.due
        self.name = due.name
        self._state = state
        self._due = due
        self._unused_grant = choice.grant
        self._info = info
        self._lease = lease
        self._key = state.keys.run + due.name
        self._slot_key = state.keys.slot_key(info)
        self._is_won = False
        self._execution: Execution | None = None
        state.busy += 1

    @property
    def is_running(self) -> bool:
        """Whether the timer's job has started, and has not ended."""
        return self._execution is not None and not self._execution.has_ended

    def plan(self) -> bool:
        state = self._state
        if not self.operations:
            due = self._due
            self._value = self._info.encode()
            self.characters = len(self._value)
            timer = state.keys.timer + self.name
            self.reads = (timer, state.keys.history + self.name) if state.keep else (timer,)
            conditions = [
                compare(due.key, "revision", due.revision),
                # The worker must still be registered.  Orphan recovery runs when a worker
                # disappears, so it would miss a claim that is stored after that.
                state.registration_check,
                compare(self._key, "revision", 0),
                state.pause.check,
            ]
            operations = [*map(get_op, self.reads), *_delete_entries(state, due)]
            operations.append(put_op(self._key, self._value))
            if self._slot_key is not None:
                slot = SlotInfo(self.name, self._info.lease).encode()
                conditions.append(compare(self._slot_key, "revision", 0))
                operations.append(put_op(self._slot_key, slot))
            self.conditions = conditions
            self.operations = operations
        return self._lease is state.session.lease

    def on_success(self, revision: int, results: Sequence[Any]) -> None:
        read = zip(self.reads, results, strict=False)
        self._start(revision, {key: parse_item(result) for key, result in read if result})

    def on_conflict(self, found: Found) -> bool:
        state = self._state
        is_still_due, registration_check = self.conditions[:2]
        claim = found.get(self._key)
        # If the claim has our value, an earlier try succeeded but its reply was lost.
        if claim is not None and claim.value == self._value:
            self._start(claim.revision, found)
        elif not all_hold([registration_check], found):
            if self._lease is state.session.lease:
                state.session.lose_lease("the lease expired or was revoked")
        elif (pause := found.get(state.pause.key)) is not None:
            state.pause.note_refusal(pause)
        else:
            slot = found.get(self._slot_key or "")
            state.selection.queue.lose(self._due, slot, self._info.started)
            if claim is not None and all_hold([is_still_due], found):
                state.exchange.add(_RedundantEntry(state, self._due, claim))
        return False

    def on_end(self) -> None:
        """If the claim was not won, undo its reservations.  Otherwise, the release step does so."""
        self._state.selection.give_back(self._unused_grant)
        if not self._is_won:
            state = self._state
            state.selection.queue.put_back(self._due)  # no effect if another worker won the timer
            state.busy -= 1
            state.job.isolation.release(self._due.entry.crashes)

    def _start(self, token: int, found: Mapping[str, Item | None]) -> None:
        """Start the job for a claim that was won.  The job's result goes to a release step."""
        state = self._state
        info = self._info
        lease = self._lease
        self._is_won = True
        state.selection.queue.forget(self._due)
        timer = found.get(self.reads[0])
        history = found.get(state.keys.history + self.name)
        release = OwnRelease(state, self._due, info, token, timer, history)
        record = release.record
        if (
            record is None
            or (record.id, record.start, record.failed) != (info.id, self._due.time, False)
            or record.concurrency_key != info.concurrency_key
            or not is_known_zone(record.timetable.zone)
        ):
            # The index entry was stale; the release corrects it without running the job.
            release.queue()
            return
        try:
            begun = record.begin(info.started)
            due = begun.timetable.as_datetime(begun.due)
            data = begun.decode_data()
        except InvalidValue as error:
            release.queue_unusable(error)
            return
        run: TimerRun = TimerRun(
            state.context, lease, self._key, state.name, begun.run_id, due, begun.attempts, token
        )
        run.data = data
        run._data_type = state.data_type
        self._describe(run, begun)
        progress = AttemptCounts(
            begun.counted_attempts, begun.failures, begun.crashes, begun.snoozes, begun.disconnects
        )
        execution = Execution(
            state.job, run, lease, progress, partial(self._on_result, release, begun)
        )
        execution.trace(begun.timetable, begun.trace)
        execution.in_thread = state.in_thread
        execution.vacated = begun
        release.execution = execution
        self._execution = execution
        if lease is not state.session.lease:
            run._lose("its lease expired or was revoked")
        else:
            self._unused_grant = None
        execution.start(partial(_mark_claim, state, self.name, info, token, lease))

    # -- the steps in which a call of ``on_give_up`` differs from a timer ------------------------

    def _describe(self, run: TimerRun, begun: Record) -> None:
        run.timer = self.name
        run.concurrency_key = self._info.concurrency_key

    def _on_result(self, release: OwnRelease, begun: Record, result: Result) -> None:
        release.queue_result(begun, result)


async def _mark_claim(
    state: WorkerState, name: str, info: ClaimInfo, token: int, lease: HeldLease, is_alone: bool
) -> None:
    """Store in a timer's claim whether its job runs alone, so that a crash can be blamed on it.

    Give up if the claim or the lease is lost.
    """
    step = _Mark(state, name, replace(info, is_alone=is_alone).encode(), token, lease)
    state.exchange.add(step)
    await step.changed.until(lambda: step.has_ended)


class _Mark(Step):
    """The step that rewrites a claim to say whether its job is running alone.

    The step compares the claim's revision, so a delayed duplicate request cannot undo a later
    update.
    """

    def __init__(
        self, state: WorkerState, name: str, value: str, token: int, lease: HeldLease
    ) -> None:
        self.name = name
        self.characters = len(value)
        self.has_ended = False
        self.changed = Condition(state.context.runtime)
        self._session = state.session
        self._key = state.keys.run + name
        self._value = value
        self._token = token
        self._revision = token
        self._lease = lease

    def plan(self) -> bool:
        self.conditions = [compare(self._key, "revision", self._revision)]
        self.operations = [put_op(self._key, self._value)]
        return self._lease is self._session.lease

    def on_conflict(self, found: Found) -> bool:
        claim = found.get(self._key)
        if claim is None or claim.created != self._token or claim.value == self._value:
            return False
        self._revision = claim.revision
        return True

    def on_end(self) -> None:
        self.has_ended = True
        self.changed.notify()


class _RedundantEntry(Step):
    """Deletes an index entry that points to a running timer.

    The entry is not needed, because releasing the timer's claim writes the correct entry.
    """

    def __init__(self, state: WorkerState, due: Due, claim: Item) -> None:
        self.name = due.name
        self.conditions = [
            compare(due.key, "revision", due.revision),
            compare(claim.key, "created", claim.created),
        ]
        self.operations = _delete_entries(state, due)
        self._queue = state.selection.queue
        self._due = due

    def on_conflict(self, found: Found) -> bool:
        # If the entry is unchanged, the conflict means that the run has ended.  Make the entry
        # available for claiming again.
        if all_hold(self.conditions[:1], found):
            self._queue.restore(self._due)
        return False


def _delete_entries(state: WorkerState, due: Due) -> list[dict[str, Any]]:
    if due.concurrency_key is None:
        return [delete_op(due.key)]
    return list(map(delete_op, state.keys.entry_keys(due.name, due.time, due.concurrency_key)))
