"""Connects to the broker, and distinguishes broker outages from errors in the task being sent."""

from __future__ import annotations

from traceback import walk_tb
from typing import Any

from celery.beat import SchedulingError
from kombu.exceptions import EncodeError

_OUTAGES = {"OperationalError", "InterfaceError", "ConnectionError"}
"""Kombu, Redis and each database driver have their own classes with these names."""


def connect_once(connection: Any) -> None:
    """Connect to the broker, trying each of its addresses only once.

    By default, Celery keeps retrying.  That would delay the task, even though another beat may be
    able to send it.
    """
    connection.ensure_connection(max_retries=len(connection.alt), interval_start=0, interval_step=0)


def is_refusal(error: BaseException) -> bool:
    """Return whether ``error`` was caused by the task or its arguments, not by an outage.

    Broker transports can raise any type of exception, and so can libraries such as celery-once.
    This function therefore mostly looks at where the error was raised.
    """
    cause = error.__context__
    if not isinstance(error, SchedulingError) or cause is None:
        return False
    if isinstance(cause, EncodeError):
        return True
    is_outage = any(kind.__name__ in _OUTAGES for kind in type(cause).__mro__)
    return not is_outage and not _arose_in_publishing(cause)


def _arose_in_publishing(error: BaseException | None) -> bool:
    """A task's own ``apply_async`` may have wrapped the error of the broker."""
    return error is not None and (
        any(frame.f_code.co_name == "send_task" for frame, _ in walk_tb(error.__traceback__))
        or _arose_in_publishing(error.__context__)
    )
