"""The ``@schedule`` decorator for Django projects."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, TypeVar, Unpack

from attrs import frozen
from django.conf import settings
from django.db import DEFAULT_DB_ALIAS

from uring.integrations.django.configuration import prefixed
from uring.integrations.django.job_connections import call_and_clean_up
from uring.integrations.django.lazy_client import client
from uring.integrations.django.registry import Caller, Job, jobs
from uring.integrations.sql.job_options import ScheduleOptions, check_timetable, dotted_path

if TYPE_CHECKING:
    from uring.client.sync import Run, Schedule
    from uring.client.sync.facade import JobResult

F = TypeVar("F", bound="Callable[[Run], JobResult]")


@frozen(kw_only=True)
class ScheduledJob(Job):
    cron: str | None
    options: ScheduleOptions

    @property
    def title(self) -> str:
        return f"the schedule {self.name!r}"

    def schedule(self) -> Schedule:
        options: ScheduleOptions = {"zone": settings.TIME_ZONE or "UTC", **self.options}
        return client.schedule(prefixed(self.name), self.cron, **options)

    def check(self) -> None:
        super().check()
        check_timetable(self.cron, self.options)
        self.schedule()

    def start(
        self, call: Callable[[Run], JobResult], caller: Caller = call_and_clean_up
    ) -> Schedule:
        started = self.schedule()
        started.start(call)
        return started


def schedule(
    cron: str | None = None,
    *,
    name: str | None = None,
    atomic: bool = False,
    using: str = DEFAULT_DB_ALIAS,
    **options: Unpack[ScheduleOptions],
) -> Callable[[F], F]:
    """Register the decorated function as a scheduled job for ``manage.py uring_worker``.

    The function is called with one argument, the :class:`~uring.client.sync.Run`.  Invalid
    arguments are reported by ``manage.py check``.

    :param cron: A cron expression.  For a fixed interval, pass ``every`` instead.
    :param name: The name of the schedule.  Defaults to the function's dotted path.
    :param atomic: If True, the function runs in a database transaction that also records the run,
        so each run's changes are committed only once.
    :param using: The alias of the database for ``atomic``.
    :param options: Any other options of :meth:`uring.client.sync.Client.schedule`.  ``zone``
        defaults to Django's ``TIME_ZONE``.
    """
    if callable(cron):
        raise TypeError('@schedule needs arguments, as in @schedule(cron="0 3 * * *")')

    def register(function: F) -> F:
        jobs.append(
            ScheduledJob(
                name=dotted_path(function) if name is None else name,
                function=function,
                atomic=atomic,
                using=using,
                cron=cron,
                options=options,
            )
        )
        return function

    return register
