"""The decorator ``@schedule``."""

from __future__ import annotations

from collections.abc import Callable
from datetime import timedelta
from typing import TYPE_CHECKING, Any, Literal, TypedDict, TypeVar, Unpack
from zoneinfo import ZoneInfo

from attrs import frozen
from django.conf import settings
from django.db import DEFAULT_DB_ALIAS

from uring.integrations.django.configuration import prefixed
from uring.integrations.django.lazy_client import client
from uring.integrations.django.registry import Job, jobs
from uring.recipes.schedules.keys import STATE

if TYPE_CHECKING:
    from uring.client.sync import Run, Schedule
    from uring.client.sync.facade import JobResult

F = TypeVar("F", bound="Callable[[Run], JobResult]")


class Options(TypedDict, total=False):
    """The other arguments of :meth:`uring.client.sync.Client.schedule`."""

    every: float | timedelta
    zone: str | ZoneInfo
    missed: Literal["all", "last", "none"]
    retries: int
    ttl: float
    max_attempts: int | None
    time_limit: float | None
    on_stuck: Literal["kill"] | None


@frozen(kw_only=True)
class ScheduledJob(Job):
    cron: str | None
    options: Options

    @property
    def title(self) -> str:
        return f"the schedule {self.name!r}"

    def schedule(self) -> Schedule:
        options: Options = {"zone": settings.TIME_ZONE or "UTC", **self.options}
        return client.schedule(prefixed(self.name), self.cron, **options)

    def check(self) -> None:
        super().check()
        if self.cron is None and self.options.get("every") is None:
            raise ValueError('it needs either cron, as in cron="0 3 * * *", or every=SECONDS')
        self.schedule()

    def start(self) -> Schedule:
        started = self.schedule()
        started.start(self.call)
        return started

    def key_of(self, run: Run) -> str:
        return STATE + run.name


def schedule(
    cron: str | None = None,
    *,
    name: str | None = None,
    atomic: bool = False,
    using: str = DEFAULT_DB_ALIAS,
    **options: Unpack[Options],
) -> Callable[[F], F]:
    """Let ``manage.py uring_worker`` call the decorated function at each due time.

    ``name`` is by default the dotted path of the function, and ``zone`` is ``TIME_ZONE``.  With
    ``atomic``, the function runs in a transaction of the database ``using``, which is committed
    once for each run.  ``manage.py check`` reports invalid arguments.
    """
    if callable(cron):
        raise TypeError('@schedule needs arguments, as in @schedule(cron="0 3 * * *")')

    def register(function: F) -> F:
        jobs.append(
            ScheduledJob(
                name=_dotted_path(function) if name is None else name,
                function=function,
                atomic=atomic,
                using=using,
                cron=cron,
                options=options,
            )
        )
        return function

    return register


def _dotted_path(function: Any) -> str:
    if not hasattr(function, "__qualname__"):
        raise TypeError(f"{function!r} has no name; pass name= to @schedule")
    return f"{function.__module__}.{function.__qualname__}"
