"""Calls a timer set's ``on_give_up`` callback.  See ``core/recipes/jobs/give_up_calls.py``."""

import inspect
import sys
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Any

from uring.client.context import Context
from uring.client.data_types import DataType
from uring.client.errors import InvalidType
from uring.client.jobs.batching import Found, Operations, all_hold
from uring.client.jobs.job import Job
from uring.client.jobs.lifecycle import Waiter
from uring.client.jobs.results import Result
from uring.client.jobs.retry_options import Options
from uring.client.jobs.run import GiveUpCall, TimerRun
from uring.client.jobs.store import as_operations
from uring.client.jobs.timers.attempts.claim import Claim
from uring.client.jobs.timers.attempts.release import OwnRelease
from uring.client.jobs.timers.limits import Limits
from uring.client.jobs.timers.service import TimerService
from uring.client.jobs.timers.worker import TimerWorker
from uring.client.results import Item
from uring.client.signatures import accepts
from uring.client.wrappers import core_of
from uring.core.recipes.jobs.give_up_calls import calls_name, is_withdrawn, timer_of
from uring.core.recipes.jobs.timers import Record, TimerKeys
from uring.core.recipes.transactions import compare


def check_callback(context: Context, callback: Callable[..., Any]) -> None:
    context.runtime.check_work(callback)
    if inspect.isgeneratorfunction(callback) or inspect.isasyncgenfunction(callback):
        raise InvalidType(f"{callback!r} cannot be on_give_up, because it contains `yield`")
    if not accepts(callback, ["run", "error"]):
        raise InvalidType("on_give_up is called with two arguments: run and error")


class GiveUpCalls(TimerService):
    """The worker for the calls of one set, which starts and stops with the set's own worker."""

    def __init__(self, context: Context, set_name: str, ttl: float, data_type: DataType) -> None:
        super().__init__(context, calls_name(set_name), ttl, data_type)
        self._set_name = set_name

    @property
    def _title(self) -> str:
        return f"the on_give_up callback of the timers {self._set_name!r}"

    def begin(
        self,
        callback: Callable[..., Any],
        concurrency: int,
        shutdown_timeout: float | None,
        waiter: Waiter | None,
    ) -> None:
        def serve(job: Job) -> Awaitable[None]:
            limits = Limits.check(self._runtime, concurrency, None, None)
            self._worker = TimerWorker(
                self._context, self.name, self._ttl, job, limits, self._data_type, _CallClaim
            )
            return self._worker.serve(None)

        # The job's limits do not apply, because the callback must be called in the end.
        options = Options.check(sys.maxsize, None, None, None, shutdown_timeout=shutdown_timeout)
        self._start(partial(_call, callback), options, serve, waiter)


def _call(callback: Callable[..., Any], run: Any) -> Any:
    return callback(run, core_of(run)._give_up_call.error)


class _CallClaim(Claim):
    """Claims a call, or deletes it if it is withdrawn.

    That is decided before the claim, because a claim whose worker dies counts as an attempt that
    has begun.  The first transaction assumes that neither the call nor its timer exists, and the
    resulting conflict supplies both.
    """

    _is_unchanged: Operations = ()
    _is_withdrawn = False

    @property
    def _set_name(self) -> str:
        return timer_of(self._state.name)

    @property
    def _call_key(self) -> str:
        return self._state.keys.timer + self.name

    @property
    def _timer_key(self) -> str:
        return TimerKeys(self._set_name).timer + timer_of(self.name)

    def plan(self) -> bool:
        is_wanted = super().plan()
        if not self._is_unchanged:
            self._may_claim = self.conditions
            self._claim = self.operations
            self._decide({})
        return is_wanted

    def _decide(self, found: Found) -> None:
        self._is_unchanged = [
            compare(key, "revision", found[key].revision if key in found else 0)
            for key in (self._call_key, self._timer_key)
        ]
        self.conditions = [*self._may_claim, *self._is_unchanged]
        call = Record.of(found.get(self._call_key))
        self._is_withdrawn = call is not None and _is_withdrawn(call, found.get(self._timer_key))
        if self._is_withdrawn:
            deletion = self._state.keys.changes(self.name, call, None) | {self._due.key: None}
            self.operations = as_operations(deletion)
            self.characters = 0
        else:
            self.operations = self._claim
            self.characters = len(self._value)

    def on_conflict(self, found: Found) -> bool:
        if not all_hold(self._may_claim, found):
            return super().on_conflict(found)
        self._decide(found)
        return True

    def on_success(self, revision: int, results: Sequence[Any]) -> None:
        if self._is_withdrawn:
            self._state.selection.queue.forget(self._due)
        else:
            super().on_success(revision, results)

    def _describe(self, run: TimerRun, begun: Record) -> None:
        """Present the given-up run to the callback."""
        given_up = begun.given_up
        assert given_up is not None
        run._give_up_call = GiveUpCall(self._call_key, begun.run_id, given_up.error)
        run.name = self._set_name
        run.timer = timer_of(self.name)
        run.id = given_up.run_id
        run.due = begun.timetable.for_display(given_up.due)
        run.attempt = given_up.attempts
        run.concurrency_key = given_up.concurrency_key

    def _on_result(self, release: OwnRelease, begun: Record, result: Result) -> None:
        if result.outcome != "failed":
            release.queue_result(begun, result)
        elif result.retry_in is None:  # the callback has raised GiveUp
            release.queue_deletion()
        else:
            self._state.job.stalls.note_failure(
                f"for the timer {timer_of(self.name)!r}: {result.error}", result.retry_in / 1000
            )
            release.queue_result(begun, result)


def _is_withdrawn(call: Record, stored: Item | None) -> bool:
    timer = Record.of(stored)
    # A timer that a later release has written is unreadable here, which proves nothing.
    is_unreadable = stored is not None and timer is None
    return call.given_up is None or (not is_unreadable and is_withdrawn(call, timer))
