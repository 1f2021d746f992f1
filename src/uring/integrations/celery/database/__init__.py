"""The scheduler of ``celery beat -S uring.database``, which needs django-celery-beat.

Start with ``scheduler.py``, which sends the tasks of the rows while this beat is the active one.
``election.py`` chooses that beat, and ``rows.py`` has the writes to the database.
"""

from uring.integrations.celery.database.scheduler import DatabaseScheduler

__all__ = ["DatabaseScheduler"]
