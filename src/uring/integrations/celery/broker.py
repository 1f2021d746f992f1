"""Connects to the broker, and tells its outages from a task that refuses to be sent."""

from __future__ import annotations

from traceback import walk_tb
from typing import Any

from celery.beat import SchedulingError
from kombu.exceptions import EncodeError

_OUTAGES = {"OperationalError", "InterfaceError", "ConnectionError"}
"""Kombu, Redis and each database driver have their own classes with these names."""


def connect_once(connection: Any) -> None:
    """Try each broker once.  Celery would keep trying, although another beat may succeed."""
    connection.ensure_connection(max_retries=len(connection.alt), interval_start=0, interval_step=0)


def is_refusal(error: BaseException) -> bool:
    """Tell whether the task or its arguments have caused ``error``, and not a server.

    Libraries such as celery-once refuse with any exception, and transports fail with any.  So this
    mostly looks at where the error was raised.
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
