"""uring's Django app, which you add to ``INSTALLED_APPS``; see docs/guides/django.md.

For example::

    @schedule(cron="0 3 * * *", atomic=True)
    def invoices(run):
        Invoice.objects.create(day=run.due)

You can import this package without a running cluster, and before Django's settings are configured.

Start with ``project.py``, which adapts the rules in ``uring.integrations.application`` to Django.
The database logic is in ``uring.integrations.sql``, which ``backend.py`` adapts.
"""

from uring.client import TimerArguments
from uring.integrations.application.options import (
    AssignmentOptions,
    HandlerOptions,
    ItemHandlerOptions,
    ScheduleOptions,
)
from uring.integrations.application.reconciliation.report import Reconciliation
from uring.integrations.django.assignment_sets import AssignmentSet, OwnedItem, assignments
from uring.integrations.django.lazy_client import client
from uring.integrations.django.live import live_settings
from uring.integrations.django.locks import atomic_lock
from uring.integrations.django.monitoring import backlog, health, start_relay
from uring.integrations.django.reconciliation import reconcile
from uring.integrations.django.schedules import schedule
from uring.integrations.django.timer_sets import TimerSet, timers

__all__ = [
    "AssignmentOptions",
    "AssignmentSet",
    "HandlerOptions",
    "ItemHandlerOptions",
    "OwnedItem",
    "Reconciliation",
    "ScheduleOptions",
    "TimerArguments",
    "TimerSet",
    "assignments",
    "atomic_lock",
    "backlog",
    "client",
    "health",
    "live_settings",
    "reconcile",
    "schedule",
    "start_relay",
    "timers",
]
