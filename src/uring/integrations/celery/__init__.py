"""Runs Celery beat on several servers at once, and adds delayed tasks; see docs/guides/celery.md.

Start with ``base_scheduler.py``, which both schedulers extend.  ``scheduler.py`` implements
``-S uring``, and uses ``sender.py`` to send the entries that are due.  ``database/`` implements
``-S uring.database``.  ``delayed_tasks.py`` stores delayed tasks as timers, and
``delayed_sender.py`` sends them, or ``eager.py`` runs them in tests.  ``caller_context.py``
carries the caller's tenant and other headers to them.
"""

from uring.integrations.celery.delayed_tasks import cancel_later, send_later
from uring.integrations.celery.scheduler import Scheduler

__all__ = ["Scheduler", "cancel_later", "send_later"]
