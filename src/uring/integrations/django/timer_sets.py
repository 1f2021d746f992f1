"""Timers that commit with Django's transactions, and the handlers that run them."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from datetime import timedelta
from functools import cache, partial
from typing import TYPE_CHECKING, Any, Generic, TypeVar, Unpack

from attrs import frozen
from django.conf import settings
from django.db import DEFAULT_DB_ALIAS

from uring.client.argument_checks import TTL_SECONDS
from uring.client.jobs.timers.filters import KeyFilter
from uring.client.jobs.timers.none_key import ANY_KEY, warn_of_none_key
from uring.client.jobs.timers.records import Replace, TimerArguments
from uring.client.values import Data
from uring.core.recipes.timer_filters import NoKey, TimerState
from uring.integrations.django.backend import DjangoBackend
from uring.integrations.django.configuration import prefixed
from uring.integrations.django.conversions import as_aware, as_json
from uring.integrations.django.databases import outbox_databases, timer_sets
from uring.integrations.django.job_connections import call_and_clean_up
from uring.integrations.django.lazy_client import client, context
from uring.integrations.django.outbox import before_cancel_many, before_trigger, change_set
from uring.integrations.django.registry import Caller, Job, jobs
from uring.integrations.sql.job_options import (
    HandlerOptions,
    check_handler_options,
    check_limits,
    with_limit_caller,
)
from uring.integrations.sql.pending_cancellations import OutboxReader, skip_if_superseded
from uring.integrations.sql.steering import BulkCancellation, Trigger
from uring.integrations.sql.timer_changes import rows_to_cancel, rows_to_set, rows_to_set_many

if TYPE_CHECKING:
    from uring.client.sync import PastRun, Run, Timer, Timers
    from uring.client.sync.facade import JobResult
    from uring.client.sync.generated import AnyTimerRun

R = TypeVar("R", bound="JobResult")


@frozen
class TimerSet(Generic[Data]):
    """A named set of timers whose changes commit with the current Django transaction.

    Create one with :func:`timers`, and register the function that runs its timers with
    :meth:`handler`.
    """

    name: str
    ttl: float | timedelta
    using: str | None = None
    keep: float | timedelta | None = None
    data_type: type[Data] | None = None

    @property
    def _timers(self) -> Timers[Data]:
        return client.timers(
            prefixed(self.name), ttl=self.ttl, keep=self.keep, data_type=self.data_type
        )

    def _as_data(self, data: Any) -> Any:
        return as_json(data) if self.data_type is None else data

    def _for_client(self, options: TimerArguments[Data]) -> TimerArguments[Data]:
        if not isinstance(options, Mapping):
            return options  # Let the client reject the invalid value.
        at = as_aware(options.get("at"))
        data = self._as_data(options.get("data"))
        return {"zone": settings.TIME_ZONE or "UTC", **options, "at": at, "data": data}

    def set(self, name: str, **options: Unpack[TimerArguments[Data]]) -> Timer[Data] | None:
        """Create or replace the timer ``name``.

        Takes the same options as :meth:`uring.client.sync.Timers.set`, but ``zone`` defaults to
        Django's ``TIME_ZONE``.  Without a ``data_type``, UUIDs, decimals, dates and times in
        ``data`` are converted to strings.

        Inside a transaction, the change takes effect on commit, and this method returns None.
        Otherwise, it takes effect immediately, and this method returns the timer.
        """
        timers = self._timers
        given = self._for_client(options)
        rows = rows_to_set(timers, name, given)
        return change_set(timers.name, self.using, rows, partial(timers.set, name, **given))

    def set_many(
        self, timers: Mapping[str, TimerArguments[Data]], *, replace: Replace = True
    ) -> None:
        """Set many timers, given a mapping from each name to its options for :meth:`set`.

        Inside a transaction, the changes take effect on commit.  ``replace`` has the same meaning
        as in :meth:`set`.
        """
        own = self._timers
        if isinstance(timers, Mapping):
            timers = {name: self._for_client(options) for name, options in timers.items()}
        rows = rows_to_set_many(own, timers, replace)
        change_set(own.name, self.using, rows, partial(own.set_many, timers, replace=replace))

    def cancel(self, name: str) -> bool | None:
        """Delete the timer ``name``.

        Inside a transaction, the change takes effect on commit, and this method returns None.
        Otherwise, it takes effect immediately, and this method returns whether the timer existed.
        """
        timers = self._timers
        rows = rows_to_cancel(timers, name)
        return change_set(timers.name, self.using, rows, partial(timers.cancel, name))

    def cancel_many(
        self,
        prefix: str = "",
        *,
        concurrency_key: KeyFilter = ANY_KEY,
        state: TimerState | None = None,
    ) -> int:
        """Delete all timers whose names start with ``prefix``, and return their count.

        Running jobs are not interrupted.  The call is not atomic, so retry it after an error.  It
        takes effect immediately, and includes committed timers that are still in the outbox.
        Timers that the caller's open transaction has set are cancelled in that transaction.

        :param concurrency_key: Only timers with this key, or with ``NO_KEY`` those without one.
        :param state: Only timers that are "given_up", or only those that are "due": one-off timers
            whose due time has passed, also if they are running or retrying.
        """
        key = warn_of_none_key(prefix, concurrency_key, state)
        timers = self._timers
        cancelled = before_cancel_many(BulkCancellation(timers, prefix, key, state), self.using)
        return cancelled + timers.cancel_many(prefix, concurrency_key=key, state=state)

    def trigger(self, name: str) -> bool:
        """Make the timer ``name`` due now, and return whether it exists.

        A recurring timer gets an extra run, and a failed one is retried.  A timer that is already
        due is left unchanged.  If it is running, the trigger takes effect when that attempt ends.
        The call is made immediately, after any committed change to the timer that is still in the
        outbox.
        """
        timers = self._timers
        before_trigger(Trigger(timers, name), self.using)
        return timers.trigger(name)

    def pause(self) -> None:
        """Keep all workers from starting this set's timers until :meth:`resume` is called.

        Running jobs finish, and timers can still be set and cancelled.  Workers older than uring
        0.6 ignore the pause; if there are any, a warning is logged.
        """
        self._timers.pause()

    def resume(self) -> None:
        """End a pause.  The timers that became due in the meantime then run."""
        self._timers.resume()

    def is_paused(self) -> bool:
        """Return whether the set is paused."""
        return self._timers.is_paused()

    def retry(self, name: str) -> bool:
        """Retry the timer ``name`` now if it has failed, and return whether it was retried.

        The retry does not wait for the current transaction to commit.
        """
        return self._timers.retry(name)

    def retry_failed(self, prefix: str = "") -> int:
        """Retry all failed timers whose names start with ``prefix``, and return their count."""
        return self._timers.retry_failed(prefix)

    def history(self, name: str) -> list[PastRun]:
        """Return the recent attempts and cancellations of the timer ``name``, newest first.

        The list is empty unless history has been enabled with the ``keep`` argument of
        :func:`timers`.
        """
        return self._timers.history(name)

    def get(self, name: str) -> Timer[Data] | None:
        """Return the timer ``name``, or None if it does not exist.

        The result does not reflect changes that are uncommitted or still in the outbox.
        """
        return self._timers.get(name)

    def list(
        self,
        prefix: str = "",
        *,
        limit: int | None = None,
        concurrency_key: str | NoKey | None = None,
        state: TimerState | None = None,
    ) -> list[Timer[Data]]:
        """Return up to ``limit`` timers whose names start with ``prefix``, sorted by name.

        The result does not reflect changes that are uncommitted or still in the outbox.
        ``concurrency_key`` and ``state`` select timers as in :meth:`cancel_many`.
        """
        return self._timers.list(prefix, limit=limit, concurrency_key=concurrency_key, state=state)

    def handler(
        self,
        *,
        atomic: bool = False,
        using: str | None = None,
        **options: Unpack[HandlerOptions],
    ) -> Callable[[Callable[[AnyTimerRun[Data]], R]], Callable[..., R]]:
        """Register the decorated function as the job for this set's timers.

        Whenever a timer is due, ``manage.py uring_worker`` calls the function with one argument,
        the :class:`~uring.client.sync.TimerRun`.

        :param atomic: If True, the function runs in a database transaction that also records the
            run, so each run's changes are committed only once.
        :param using: The alias of the database for ``atomic``.  Defaults to the timer set's
            database.
        :param options: Any options of :meth:`uring.client.sync.Timers.run`, such as ``retries``.
            A function that you pass as ``rate_limit`` can use the ORM.
        """
        check_limits(context.runtime, options)

        def register(function: Callable[..., R]) -> Callable[..., R]:
            jobs.append(
                Handler(
                    name=self.name,
                    function=function,
                    atomic=atomic,
                    using=using or self.using or DEFAULT_DB_ALIAS,
                    timer_set=self,
                    options=options,
                )
            )
            return function

        return register


def timers(
    name: str,
    *,
    ttl: float | timedelta = TTL_SECONDS,
    using: str | None = None,
    keep: float | timedelta | None = None,
    data_type: type[Data] | None = None,
) -> TimerSet[Data]:
    """Return the :class:`TimerSet` called ``name``.

    If you set or cancel a timer inside a transaction, the change takes effect only if the
    transaction commits.

    :param ttl: If a worker's machine fails, other workers retry its jobs after this many seconds.
    :param using: The alias of the database in which to record timer changes.  Defaults to whichever
        database has an open transaction.
    :param keep: How long to keep a history of attempts and cancellations, in seconds or as a
        timedelta.  None leaves the stored setting unchanged, and 0 turns the history off.
    :param data_type: The type of the timers' data, such as a dataclass or a pydantic model.
    """
    if isinstance(name, str):  # the first use of the set reports any other name
        timer_sets[using].add(name)
    return TimerSet(name, ttl, using, keep, data_type)


@cache
def _outbox_reader(using: str) -> OutboxReader:
    return OutboxReader(DjangoBackend(using))


@frozen(kw_only=True)
class Handler(Job):
    timer_set: TimerSet
    options: HandlerOptions

    @property
    def title(self) -> str:
        return f"the handler of the timers {self.name!r}"

    def check(self) -> None:
        super().check()
        # Creating the client's Timers object validates the set's arguments.
        _ = self.timer_set._timers
        check_handler_options(self.options)

    def work(self, run: Run) -> Any:
        # Skip the run if an outbox holds its cancellation.  An atomic job checks its own database
        # later, inside its transaction, so only the other databases are checked here.
        own = self.using if self.atomic else None
        databases = [each for each in outbox_databases(self.timer_set.using) if each != own]
        readers = [_outbox_reader(using) for using in databases]
        return None if skip_if_superseded(run, readers) else self.call(run)

    def start(self, call: Callable[[Run], JobResult], caller: Caller = call_and_clean_up) -> Timers:
        started = self.timer_set._timers
        started.start(call, **with_limit_caller(self.options, caller))
        return started
