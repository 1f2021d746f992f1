"""Connects to the broker, and distinguishes broker outages from errors in the task being sent."""

from collections.abc import Iterator
from traceback import walk_tb
from typing import Any

from celery.beat import SchedulingError
from kombu import Producer

from uring.integrations.private_parts import PRODUCER_PREPARE

_CONFIRMING_DRIVER = "py-amqp"
_OUTAGES = {"OperationalError", "InterfaceError", "ConnectionError", "TimeoutError"}
"""The names of exception classes that indicate an outage.

They are matched by name, because Kombu, Redis and each database driver define their own.
"""
_REFUSALS = {"EncodeError", "SerializerNotInstalled", "UndefinedQueueException"}
"""The names of Kombu's errors for a message that can never be sent.

They are matched by name, because only the SQS transport defines UndefinedQueueException.
"""
_PREPARATION = {
    ("celery.app.routes", "route"),
    ("celery.app.amqp", "as_task_v1"),
    ("celery.app.amqp", "as_task_v2"),
    ("kombu.messaging", PRODUCER_PREPARE.name),
}
"""The (module, function) pairs that route, build and encode a message before it is sent."""
_BACKENDS = ("celery.backends.", "django_celery_results.")
_OPTION_READERS = ("celery.app.", "celery.utils.", "dateutil.", "kombu.messaging", "kombu.entity")
"""Prefixes of the modules that parse a task's options, and do no I/O themselves."""


def connect_once(connection: Any) -> None:
    """Connect to the broker, trying each of its addresses only once.

    By default, Celery keeps retrying.  That would delay the task, even though another beat may be
    able to send it.
    """
    _ask_for_confirms(connection)
    connection.ensure_connection(max_retries=len(connection.alt), interval_start=0, interval_step=0)


def _ask_for_confirms(connection: Any) -> None:
    """Make each send wait for RabbitMQ's confirmation, because uring then forgets the task."""
    options = connection.transport_options
    if connection.transport.driver_name == _CONFIRMING_DRIVER and "confirm_publish" not in options:
        if connection.connected:  # the application has used this connection of its pool before
            connection.close()
        connection.transport_options = {**options, "confirm_publish": True}


def lacks_confirms(connection: Any) -> bool:
    """Return whether the broker is RabbitMQ, and the settings rule out its confirmations."""
    transport = connection.transport
    if transport.driver_name == _CONFIRMING_DRIVER:
        return not connection.transport_options.get("confirm_publish", True)
    return bool(transport.driver_type == "amqp")


def is_refusal(error: BaseException) -> bool:
    """Return whether the task or its arguments caused ``error``, so that a retry is pointless.

    Beat wraps the errors from a task's ``apply_async`` in a SchedulingError, so no other error
    qualifies.  The wrapped error is classified mostly by where it was raised, because broker
    transports and libraries such as celery-once can raise any type of exception.
    """
    cause = error.__context__
    return isinstance(error, SchedulingError) and cause is not None and is_caused_by_task(cause)


def is_caused_by_task(error: BaseException) -> bool:
    """Return whether an ``apply_async`` error is the task's fault, not a failure of the broker."""
    # Check the whole exception chain, because a task's custom apply_async may have wrapped the
    # broker's error in its own.
    chain = list(_with_contexts(error))
    kinds = {kind.__name__ for each in chain for kind in type(each).__mro__}
    if kinds & _REFUSALS:
        return True
    return not kinds & _OUTAGES and not any(_arose_in_publishing(each) for each in chain)


def _with_contexts(error: BaseException | None) -> Iterator[BaseException]:
    while error is not None:
        yield error
        error = error.__context__


def _arose_in_publishing(error: BaseException) -> bool:
    """Return whether the traceback shows that ``error`` came from the broker or result backend.

    Celery's ``send_task`` routes and builds the message before it publishes it.  An error in those
    first steps is the task's fault, because they do not involve the broker.
    """
    places = [
        (frame.f_globals.get("__name__", ""), frame.f_code.co_name)
        for frame, _ in walk_tb(error.__traceback__)
    ]
    # Errors from the result backend count too, because sending a group or a chord writes to it.
    if any(module.startswith(_BACKENDS) for module, _ in places):
        return not isinstance(error, NotImplementedError)
    if all(function != "send_task" for _, function in places):
        return False
    PRODUCER_PREPARE.find(Producer)  # warns if no traceback can contain it
    if _PREPARATION.intersection(places):
        return False
    is_invalid_option = isinstance(error, TypeError | ValueError | LookupError)
    return not (is_invalid_option and places[-1][0].startswith(_OPTION_READERS))
