"""Timers, jobs and locks that commit with a SQLAlchemy session; see docs/guides/sqlalchemy.md.

For example::

    database = Database(client, Session, Base.metadata)
    reminders = database.timers("reminders")

    with Session.begin() as session:
        session.add(order)
        reminders.set(session, f"order/{order.number}", after=3600)

Start with ``database.py``.  The rules are in ``uring.integrations.application``, which
``application.py`` adapts to sessions.  ``asyncio.py`` is generated from the blocking classes, and
runs them in a greenlet, as SQLAlchemy itself does.
"""

from uring.client import TimerArguments
from uring.integrations.application.options import (
    AssignmentOptions,
    HandlerOptions,
    ItemHandlerOptions,
    ScheduleOptions,
)
from uring.integrations.application.reconciliation.report import Reconciliation
from uring.integrations.sqlalchemy.assignment_sets import AssignmentSet, OwnedItem
from uring.integrations.sqlalchemy.asyncio import (
    AsyncAssignmentSet,
    AsyncDatabase,
    AsyncOwnedItem,
    AsyncTimerSet,
)
from uring.integrations.sqlalchemy.database import Database
from uring.integrations.sqlalchemy.timer_sets import TimerSet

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
    "Reconciliation",
    "ScheduleOptions",
    "TimerArguments",
    "TimerSet",
]
