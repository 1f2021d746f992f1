"""Timers, jobs and locks that commit with a SQLAlchemy session; see docs/guides/sqlalchemy.md.

For example::

    database = Database(client, Session, Base.metadata)
    reminders = database.timers("reminders")

    with Session.begin() as session:
        session.add(order)
        reminders.set(session, f"order/{order.number}", after=3600)

Start with ``blocking.py``.  Both ``blocking.py`` and ``asyncio.py`` wrap the blocking code in
``core.py``.  The asyncio version runs that code in a greenlet, as SQLAlchemy itself does.
"""

from uring.client import TimerArguments
from uring.integrations.sql.item_service import AssignmentOptions, ItemHandlerOptions
from uring.integrations.sql.job_options import HandlerOptions, ScheduleOptions
from uring.integrations.sqlalchemy.asyncio import AsyncDatabase, AsyncTimerSet
from uring.integrations.sqlalchemy.asyncio_items import AsyncAssignmentSet, AsyncOwnedItem
from uring.integrations.sqlalchemy.blocking import Database, TimerSet
from uring.integrations.sqlalchemy.blocking_items import AssignmentSet, OwnedItem

__all__ = [
    "AssignmentOptions",
    "AssignmentSet",
    "AsyncAssignmentSet",
    "AsyncDatabase",
    "AsyncOwnedItem",
    "AsyncTimerSet",
    "Database",
    "HandlerOptions",
    "ItemHandlerOptions",
    "OwnedItem",
    "ScheduleOptions",
    "TimerArguments",
    "TimerSet",
]
