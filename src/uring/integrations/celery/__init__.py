"""The scheduler of ``celery beat -S uring``, for any number of servers; see docs/guides/celery.md.

Start with ``sender.py``, which asks Celery's entries whether they are due, and sends their tasks.
``scheduler.py`` is the class that Celery knows.  :mod:`uring.client.jobs.schedules.external` has
the keys and the transactions.
"""

from uring.integrations.celery.scheduler import Scheduler

__all__ = ["Scheduler"]
