"""Timers whose changes wait for the commit, and their handlers."""

from __future__ import annotations

from collections.abc import Callable
from datetime import datetime, timedelta
from functools import partial
from typing import TYPE_CHECKING, Any, Literal, TypedDict, TypeVar, Unpack
from zoneinfo import ZoneInfo

from attrs import frozen
from django.conf import settings
from django.db import DEFAULT_DB_ALIAS

from uring.client.arguments import TTL_SECONDS, check_number
from uring.integrations.django.commits import after_commit
from uring.integrations.django.configuration import prefixed
from uring.integrations.django.lazy_client import client
from uring.integrations.django.registry import Job, jobs
from uring.integrations.django.values import as_aware, as_json
from uring.recipes.timers import Keys

if TYPE_CHECKING:
    from uring.client.sync import Run, Timer, Timers
    from uring.client.sync.facade import JobResult

F = TypeVar("F", bound="Callable[[Run], JobResult]")


class TimerOptions(TypedDict, total=False):
    """The arguments of :meth:`uring.client.sync.Timers.set`."""

    after: float | timedelta
    at: datetime
    cron: str
    every: float | timedelta
    zone: str | ZoneInfo
    missed: Literal["all", "last"]
    data: Any


class HandlerOptions(TypedDict, total=False):
    """The arguments of :meth:`uring.client.sync.Timers.start`."""

    concurrency: int
    retries: int
    max_attempts: int | None
    time_limit: float | None
    on_stuck: Literal["kill"] | None


@frozen
class TimerSet:
    """The timers with the name ``name``, made by :func:`timers`."""

    name: str
    ttl: float

    @property
    def _timers(self) -> Timers:
        return client.timers(prefixed(self.name), ttl=self.ttl)

    def set(self, name: str, **options: Unpack[TimerOptions]) -> Timer | None:
        """Set or replace the timer ``name``; ``zone`` is by default ``TIME_ZONE``.

        UUIDs, decimals, dates and times in ``data`` become strings.
        In a transaction, this checks the arguments, returns None, and acts after the commit.
        """
        timers, options = self._timers, {"zone": settings.TIME_ZONE or "UTC", **options}
        options["at"], options["data"] = as_aware(options.get("at")), as_json(options.get("data"))
        timers.check(name, **options)
        return after_commit(partial(timers.set, name, **options))

    def cancel(self, name: str) -> bool | None:
        """Delete the timer ``name``, and return whether there was one.

        In a transaction, this returns None, and acts after the commit.
        """
        timers = self._timers
        timers.check(name, after=0)
        return after_commit(partial(timers.cancel, name))

    def get(self, name: str) -> Timer | None:
        """Return the timer ``name``, without the changes that wait for a commit."""
        return self._timers.get(name)

    def list(self, prefix: str = "", *, limit: int | None = None) -> list[Timer]:
        """Return the timers whose names begin with ``prefix``, as :meth:`get` does."""
        return self._timers.list(prefix, limit=limit)

    def handler(
        self,
        *,
        atomic: bool = False,
        using: str = DEFAULT_DB_ALIAS,
        **options: Unpack[HandlerOptions],
    ) -> Callable[[F], F]:
        """Let ``manage.py uring_worker`` call the decorated function for each timer that is due.

        ``atomic`` and ``using`` are those of :func:`schedule`.
        """

        def register(function: F) -> F:
            jobs.append(
                Handler(
                    name=self.name,
                    function=function,
                    atomic=atomic,
                    using=using,
                    timer_set=self,
                    options=options,
                )
            )
            return function

        return register


def timers(name: str, *, ttl: float = TTL_SECONDS) -> TimerSet:
    """Return the set of timers ``name``; see :meth:`uring.client.sync.Client.timers`."""
    return TimerSet(name, ttl)


@frozen(kw_only=True)
class Handler(Job):
    timer_set: TimerSet
    options: HandlerOptions

    @property
    def title(self) -> str:
        return f"the handler of the timers {self.name!r}"

    def check(self) -> None:
        from uring.client.jobs.retry_options import Options
        from uring.client.jobs.timers.timers import CONCURRENCY_MAX

        super().check()
        self.timer_set._timers.check("name", after=0)
        given = self.options
        if unknown := given.keys() - HandlerOptions.__annotations__.keys():
            raise TypeError(f"handler() got an unexpected keyword argument {min(unknown)!r}")
        check_number("concurrency", given.get("concurrency", 1), 1, CONCURRENCY_MAX)
        limits = given.get("max_attempts"), given.get("time_limit"), given.get("on_stuck")
        Options.check(given.get("retries", 0), *limits)

    def start(self) -> Timers:
        started = self.timer_set._timers
        started.start(self.call, **self.options)
        return started

    def key_of(self, run: Run) -> str:
        return Keys(run.name).timer + str(run.timer)
