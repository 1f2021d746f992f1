"""Timers, jobs and locks that commit with a SQLAlchemy session; see docs/guides/sqlalchemy.md::

    database = Database(client, Session, Base.metadata)
    reminders = database.timers("reminders")

    with Session.begin() as session:
        session.add(order)
        reminders.set(session, f"order/{order.number}", after=3600)

Start with ``blocking.py``.  It and ``asyncio.py`` are two interfaces to the same blocking code in
``core.py``, which asyncio runs in a greenlet, as SQLAlchemy itself does.
"""

from uring.integrations.sqlalchemy.asyncio import AsyncDatabase, AsyncTimerSet
from uring.integrations.sqlalchemy.blocking import Database, TimerSet

__all__ = ["AsyncDatabase", "AsyncTimerSet", "Database", "TimerSet"]
