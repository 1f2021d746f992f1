"""The application for Django's ``INSTALLED_APPS``; see docs/guides/django.md::

    @schedule(cron="0 3 * * *", atomic=True)
    def invoices(run):
        Invoice.objects.create(day=run.due)

Importing it needs neither a cluster nor Django's settings.

Start with ``schedules.py``, which registers the jobs that ``manage.py uring_worker`` runs.
``fences.py`` has the rules by which the database commits a run once, and refuses stale holders.
"""

from uring.integrations.django.lazy_client import client
from uring.integrations.django.live import live_settings
from uring.integrations.django.locks import atomic_lock
from uring.integrations.django.schedules import schedule
from uring.integrations.django.timer_sets import TimerSet, timers

__all__ = ["TimerSet", "atomic_lock", "client", "live_settings", "schedule", "timers"]
