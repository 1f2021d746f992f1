"""Declares schedules."""

import os
from collections.abc import Callable
from datetime import datetime
from typing import Any

from attrs import frozen

from uring.client.wrappers import core_of
from uring.integrations.application.base import Application
from uring.integrations.application.jobs import Caller, Job
from uring.integrations.application.options import ScheduleOptions, check_timetable, dotted_path


@frozen(kw_only=True, eq=False)
class ScheduleJob(Job):
    cron: str | None
    options: ScheduleOptions

    @property
    def title(self) -> str:
        return f"the schedule {self.name!r}"

    def schedule(self) -> Any:
        application = self.application
        options = {**application.time_defaults(), **self.options}
        return application.client.schedule(application.prefixed(self.name), self.cron, **options)

    def check(self) -> None:
        super().check()
        check_timetable(self.cron, self.options)
        self.schedule()

    def start(self, caller: Caller | None = None) -> Any:
        schedule = self.schedule()
        schedule.start(self._for_client(caller))
        return schedule

    def local_run(self, timer: str | None, data: Any, due: datetime | None, key: str | None) -> Any:
        if timer is not None:
            return None
        run = self.schedule().local_run(due)
        # The run's ID derives from its due time.  If the test has frozen the clock, a second call
        # would get the same ID and be skipped as a duplicate, so use a random ID.
        if due is None:
            core_of(run).id = os.urandom(16).hex()
        return run


def declare_schedule[F: Callable[..., Any]](
    application: Application[Any],
    cron: str | None,
    name: str | None,
    atomic: bool,
    using: str | None,
    options: ScheduleOptions,
) -> Callable[[F], F]:
    if callable(cron):
        raise TypeError('@schedule needs arguments, as in schedule(cron="0 3 * * *")')
    if not application.defers_checks:
        check_timetable(cron, options)

    def register(function: F) -> F:
        job = ScheduleJob(
            application=application,
            name=dotted_path(function) if name is None else name,
            function=function,
            atomic=atomic,
            using=using,
            cron=cron,
            options=options,
        )
        job.declare()
        return function

    return register
