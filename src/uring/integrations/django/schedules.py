"""The ``@schedule`` decorator for Django projects."""

from collections.abc import Callable
from typing import Unpack

from django.db import DEFAULT_DB_ALIAS

from uring.client.sync import Run
from uring.client.sync.facade import JobResult
from uring.integrations.application.options import ScheduleOptions
from uring.integrations.application.schedules import declare_schedule
from uring.integrations.django.project import project


def schedule[F: Callable[[Run], JobResult]](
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
    return declare_schedule(project, cron, name, atomic, using, options)
