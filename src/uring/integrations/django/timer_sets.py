"""Timers that commit with Django's transactions, and the handlers that run them."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from datetime import timedelta
from typing import TYPE_CHECKING, Any, Unpack, cast, overload

from attrs import define, field

from uring.client import TimerArguments
from uring.core.recipes.argument_checks import TTL_SECONDS
from uring.core.recipes.jobs.timer_arguments import Replace
from uring.core.recipes.values import Data
from uring.integrations.application.options import HandlerOptions
from uring.integrations.application.timer_sets import BaseTimerSet
from uring.integrations.django.outbox import Target
from uring.integrations.django.project import project

if TYPE_CHECKING:
    from uring.client.sync import Timer
    from uring.client.sync.facade import JobResult
    from uring.client.sync.generated import AnyTimerRun


@define(unsafe_hash=True, slots=False)
class TimerSet(BaseTimerSet[Data]):
    """A named set of timers whose changes commit with the current Django transaction.

    Create one with :func:`timers`, and register the function that runs its timers with
    :meth:`handler`.
    """

    _target: Target = field(repr=False)

    @property
    def name(self) -> str:
        return self._declared_name

    @property
    def ttl(self) -> float | timedelta:
        return self._ttl

    @property
    def using(self) -> str | None:
        return self._using

    @property
    def keep(self) -> float | timedelta | None:
        return self._keep

    @property
    def data_type(self) -> type[Data] | None:
        return self._data_type

    def set(self, name: str, **options: Unpack[TimerArguments[Data]]) -> Timer[Data] | None:
        """Create or replace the timer ``name``.

        Takes the same options as :meth:`uring.client.sync.Timers.set`, but ``zone`` defaults to
        Django's ``TIME_ZONE``.  Without a ``data_type``, UUIDs, decimals, dates and times in
        ``data`` are converted to strings.

        Inside a transaction, the change takes effect on commit, and this method returns None.
        Otherwise, it takes effect immediately, and this method returns the timer.

        With ``USE_TZ = False``, a naive ``at=`` is interpreted in ``TIME_ZONE``.  ``run.due`` is
        always timezone-aware, but works in queries.  To compare it with naive datetimes, use
        ``make_naive``.
        """
        return cast("Timer[Data] | None", self._set(self._target, name, options))

    def set_many(
        self, timers: Mapping[str, TimerArguments[Data]], *, replace: Replace = True
    ) -> None:
        """Set many timers, given a mapping from each name to its options for :meth:`set`.

        Inside a transaction, the changes take effect on commit.  ``replace`` has the same meaning
        as in :meth:`set`.
        """
        self._set_many(self._target, timers, replace)

    def cancel(self, name: str) -> bool | None:
        """Delete the timer ``name``.

        Inside a transaction, the change takes effect on commit, and this method returns None.
        Otherwise, it takes effect immediately, and this method returns whether the timer existed.
        """
        return cast("bool | None", self._cancel(self._target, name))

    @overload
    def handler[R: JobResult](
        self, function: Callable[[AnyTimerRun[Data]], R], /
    ) -> Callable[..., R]: ...

    @overload
    def handler[R: JobResult](
        self,
        /,
        *,
        atomic: bool = False,
        using: str | None = None,
        **options: Unpack[HandlerOptions],
    ) -> Callable[[Callable[[AnyTimerRun[Data]], R]], Callable[..., R]]: ...

    def handler(
        self,
        function: Any = None,
        /,
        *,
        atomic: bool = False,
        using: str | None = None,
        **options: Unpack[HandlerOptions],
    ) -> Any:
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
        return self._handler(function, atomic, using, options)


def timers(
    name: str,
    *,
    ttl: float | timedelta = TTL_SECONDS,
    using: str | None = None,
    keep: float | timedelta | None = None,
    data_type: type[Data] | None = None,
    outbox: bool = True,
) -> TimerSet[Data]:
    """Return the :class:`TimerSet` called ``name``.

    If you set or cancel a timer inside a transaction, the change takes effect only if the
    transaction commits.  If the outbox cannot be used, the call raises ImproperlyConfigured or
    TransactionManagementError.

    Outside a transaction, ``set`` and ``cancel`` first send the timer's earlier changes from the
    outbox of ``using``, or else of every database that your routers allow.  They skip a database
    that raises an error, and raise Unavailable if one does not answer in time.

    :param ttl: If a worker's machine fails, other workers retry its jobs after this many seconds.
    :param using: The alias of the database in which to record timer changes.  Defaults to whichever
        database has an open transaction.
    :param keep: How long to keep a history of attempts and cancellations, in seconds or as a
        timedelta.  None leaves the stored setting unchanged, and 0 turns the history off.
    :param data_type: The type of the timers' data, such as a dataclass or a pydantic model.
    :param outbox: If False, a change in a transaction is sent after the commit, and is lost if the
        process dies or the cluster is down just then.  MySQL needs this, because it has no outbox.
    """
    project.registry.add_timer_set(name, using)
    return TimerSet(project, name, using, ttl, keep, data_type, Target(using, outbox))
