"""Timers whose changes wait for the commit, and their handlers."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from datetime import timedelta
from functools import partial
from typing import TYPE_CHECKING, TypeVar, Unpack

from attrs import frozen
from django.conf import settings
from django.db import DEFAULT_DB_ALIAS

from uring.client.argument_checks import TTL_SECONDS
from uring.client.jobs.timers.records import TimerArguments
from uring.integrations.django.configuration import prefixed
from uring.integrations.django.conversions import as_aware, as_json
from uring.integrations.django.lazy_client import client
from uring.integrations.django.outbox import change_timers
from uring.integrations.django.registry import Job, jobs
from uring.integrations.sql.job_options import HandlerOptions, check_handler_options
from uring.integrations.sql.timer_changes import rows_to_cancel, rows_to_set, rows_to_set_many

if TYPE_CHECKING:
    from uring.client.sync import PastRun, Run, Timer, Timers
    from uring.client.sync.facade import JobResult

F = TypeVar("F", bound="Callable[[Run], JobResult]")


@frozen
class TimerSet:
    """A named set of timers, returned by :func:`timers`."""

    name: str
    ttl: float
    using: str | None = None
    keep: float | timedelta | None = None

    @property
    def _timers(self) -> Timers:
        return client.timers(prefixed(self.name), ttl=self.ttl, keep=self.keep)

    def set(self, name: str, **options: Unpack[TimerArguments]) -> Timer | None:
        """Set or replace the timer ``name``.  Its ``zone`` defaults to Django's ``TIME_ZONE``.

        UUIDs, decimals, dates and times in ``data`` become strings.  Inside a transaction, this
        returns None, and the change commits with the transaction.
        """
        timers, given = self._timers, _for_client(options)
        rows = rows_to_set(timers, name, given)
        return change_timers(timers.name, self.using, rows, partial(timers.set, name, **given))

    def set_many(self, timers: Mapping[str, TimerArguments], *, replace: bool = True) -> None:
        """Set any number of timers, each with the arguments of :meth:`set`."""
        own = self._timers
        if isinstance(timers, Mapping):
            timers = {name: _for_client(options) for name, options in timers.items()}
        rows = rows_to_set_many(own, timers, replace)
        change_timers(own.name, self.using, rows, partial(own.set_many, timers, replace=replace))

    def cancel(self, name: str) -> bool | None:
        """Delete the timer ``name``, and return whether it existed.

        Inside a transaction, this returns None, and the change commits with the transaction.
        """
        timers = self._timers
        rows = rows_to_cancel(timers, name)
        return change_timers(timers.name, self.using, rows, partial(timers.cancel, name))

    def retry(self, name: str) -> bool:
        """Retry the timer ``name`` now, or return False if it has no failed run.

        The retry does not wait for the current transaction to commit.
        """
        return self._timers.retry(name)

    def retry_failed(self, prefix: str = "") -> int:
        """Retry all failed timers whose names start with ``prefix``, and return how many."""
        return self._timers.retry_failed(prefix)

    def history(self, name: str) -> list[PastRun]:
        """Return the recent attempts and cancellations of the timer ``name``.

        The list is empty unless the set's ``keep`` option turns the history on.
        """
        return self._timers.history(name)

    def get(self, name: str) -> Timer | None:
        """Return the timer ``name``, ignoring changes that are waiting for a commit."""
        return self._timers.get(name)

    def list(self, prefix: str = "", *, limit: int | None = None) -> list[Timer]:
        """Return up to ``limit`` timers whose names begin with ``prefix``.

        Like :meth:`get`, this ignores changes that have not reached the cluster yet.
        """
        return self._timers.list(prefix, limit=limit)

    def handler(
        self,
        *,
        atomic: bool = False,
        using: str | None = None,
        **options: Unpack[HandlerOptions],
    ) -> Callable[[F], F]:
        """Register the decorated function for ``manage.py uring_worker`` to call on due timers.

        ``atomic`` and ``using`` work as in :func:`schedule`.  ``using`` defaults to the set's
        database.
        """

        def register(function: F) -> F:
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
    ttl: float = TTL_SECONDS,
    using: str | None = None,
    keep: float | timedelta | None = None,
) -> TimerSet:
    """Return the timer set ``name``; see :meth:`uring.client.sync.Client.timers`.

    Changes commit with the database ``using``, or by default with whichever database has an open
    transaction.
    """
    return TimerSet(name, ttl, using, keep)


def _for_client(options: TimerArguments) -> TimerArguments:
    if not isinstance(options, Mapping):
        return options  # the client refuses it
    at, data = as_aware(options.get("at")), as_json(options.get("data"))
    return {"zone": settings.TIME_ZONE or "UTC", **options, "at": at, "data": data}


@frozen(kw_only=True)
class Handler(Job):
    timer_set: TimerSet
    options: HandlerOptions

    @property
    def title(self) -> str:
        return f"the handler of the timers {self.name!r}"

    def check(self) -> None:
        super().check()
        self.timer_set._timers.check("name", after=0)
        check_handler_options(self.options)

    def start(self, call: Callable[[Run], JobResult]) -> Timers:
        started = self.timer_set._timers
        started.start(call, **self.options)
        return started
