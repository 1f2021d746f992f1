"""The application for Django's ``INSTALLED_APPS``; see docs/guides/django.md::

    @schedule(cron="0 3 * * *", atomic=True)
    def invoices(run):
        Invoice.objects.create(day=run.due)

Importing it needs neither a cluster nor Django's settings.

Start with ``schedules.py``, which registers the jobs that ``manage.py uring_worker`` runs.
``uring.integrations.sql`` has the rules for the database; ``backend.py`` adapts them to Django.
"""

from uring.integrations.django.lazy_client import client
from uring.integrations.django.live import live_settings
from uring.integrations.django.locks import atomic_lock
from uring.integrations.django.outbox import backlog, start_relay
from uring.integrations.django.schedules import schedule
from uring.integrations.django.timer_sets import TimerSet, timers

__all__ = [
    "TimerSet",
    "atomic_lock",
    "backlog",
    "client",
    "live_settings",
    "schedule",
    "start_relay",
    "timers",
]
