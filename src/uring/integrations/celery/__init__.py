"""Celery's beat on any number of servers, and delayed tasks; see docs/guides/celery.md.

Start with ``base_scheduler.py``, which both schedulers extend.  ``scheduler.py`` is ``-S uring``,
whose ``sender.py`` asks the entries whether they are due; ``database/`` is ``-S uring.database``.
``delayed_tasks.py`` stores tasks as timers, and ``delayed_sender.py`` sends them.
"""

from uring.integrations.celery.delayed_tasks import cancel_later, send_later
from uring.integrations.celery.scheduler import Scheduler

__all__ = ["Scheduler", "cancel_later", "send_later"]
