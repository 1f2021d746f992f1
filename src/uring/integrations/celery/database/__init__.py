"""The scheduler behind ``celery beat -S uring.database``, which requires django-celery-beat.

Start with ``scheduler.py``, which sends the tasks stored in the database while this beat is the
active one.  ``election.py`` elects the active beat.  ``installer.py`` copies ``beat_schedule`` to
the database, and ``recorder.py`` records the sent tasks.  Both write through ``rows.py``.
"""

from uring.integrations.celery.database.scheduler import DatabaseScheduler

__all__ = ["DatabaseScheduler"]
