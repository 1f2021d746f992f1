"""Delayed Celery tasks, which are stored as timers until a beat process sends them."""

from __future__ import annotations

import logging
from collections.abc import Callable
from datetime import datetime, timedelta
from functools import cache, partial
from typing import TYPE_CHECKING, Any, TypeVar
from weakref import WeakKeyDictionary

from celery import Celery, Task
from celery.canvas import Signature
from kombu.utils.json import dumps, loads

from uring.client.errors import InvalidType, InvalidValue
from uring.client.sync import Timers
from uring.client.transport import json_text
from uring.integrations.celery.configuration import (
    Configuration,
    can_use_django_client,
    configure,
    read_prefix,
)
from uring.integrations.celery.django_project import django_settings
from uring.recipes.celery_names import delayed_tasks

if TYPE_CHECKING:
    from uring.integrations.django import TimerSet

T = TypeVar("T")

log = logging.getLogger("uring.celery")
_configurations = WeakKeyDictionary[Any, Configuration]()
"""By application, so that its calls share a client."""


def send_later(
    signature: Signature[Any],
    *,
    name: str,
    after: float | timedelta | None = None,
    at: datetime | None = None,
    replace: bool = True,
    using: str | None = None,
) -> str | None:
    """Schedule a Celery task to be sent later by beat, and return the task's ID.

    Pass either ``after`` or ``at``.  Inside a Django transaction, the task is scheduled only if the
    transaction commits.  Raises ValueError or TypeError for an invalid argument.

    :param signature: The task to send, such as ``remind.s(17)``.
    :param name: Identifies the delayed task, so that you can replace or cancel it.
    :param after: The delay, in seconds or as a timedelta.
    :param at: The datetime at which to send the task.
    :param replace: If False, an existing delayed task with the same ``name`` is kept, and its ID is
        returned.  Inside a transaction, that ID is not known yet, so the result is None.
    :param using: The alias of the Django database in which to record the delayed task.  Defaults to
        whichever database has an open transaction.
    """
    if not isinstance(signature, Signature):
        raise InvalidType(f"send_later needs a signature, such as remind.s(17), not {signature!r}")
    if (after is None) == (at is None):
        raise InvalidValue("send_later needs exactly one of after=SECONDS and at=DATETIME")
    data = _encode(signature)

    def store(timers: Timers | TimerSet) -> Any:
        return timers.set(name, after=after, at=at, data=data, replace=replace)

    timer = _change(signature.app, name, using, store, after=after, at=at, data=data)
    stored = data if replace else timer and timer.data
    return stored.get("id") if isinstance(stored, dict) else None


def cancel_later(app: Celery[Any], name: str, *, using: str | None = None) -> bool | None:
    """Cancel the task that :func:`send_later` scheduled as ``name``, and return whether it existed.

    ``app`` is your Celery application.  Inside a Django transaction, the cancellation takes effect
    on commit, and this function returns None.  ``using`` selects the database, as in
    :func:`send_later`.
    """
    if not isinstance(app, Celery):
        raise InvalidType(f"cancel_later needs the Celery application first, not {app!r}")
    return _change(app, name, using, lambda timers: timers.cancel(name), after=0)


def decode(app: Celery[Any], data: Any) -> Signature[Any]:
    return app.signature(loads(json_text.encode(data["signature"])))


def _encode(signature: Signature[Any]) -> dict[str, Any]:
    """Return the data of the timer, in which each task has its ID."""
    _check_arguments(signature)
    try:
        copy = signature.app.signature(loads(dumps(signature)))
        task_id = copy.freeze().id
        return {"id": task_id, "signature": json_text.decode(dumps(copy).encode())}
    except (TypeError, ValueError) as error:
        raise InvalidType(
            f"the arguments and options of a delayed task must be valid for Celery's JSON: {error}"
        ) from None


def _check_arguments(signature: Signature[Any]) -> None:
    """Raise TypeError now, and not in a beat.  A task's own ``apply_async`` may add arguments."""
    task: Any = signature.app.tasks.get(signature["task"])
    if task is None or signature["subtask_type"] or not task.typing:
        return
    if task.__class__.apply_async is Task.apply_async and hasattr(task, "__header__"):
        task.__header__(*signature.args, **signature.kwargs)


def _change(
    app: Celery[Any],
    name: str,
    using: str | None,
    change: Callable[[Timers | TimerSet], T],
    **arguments: Any,
) -> T | None:
    """Apply ``change`` now, or with the open transaction.  ``arguments`` are checked before."""
    configuration = _configurations.get(app) or _configurations.setdefault(app, configure(app))
    if can_use_django_client(app, configuration.client):
        from uring.integrations.django import timers

        return change(timers(delayed_tasks(read_prefix(app)), using=using))
    own = configuration.client.timers(delayed_tasks(configuration.prefix))
    if django_settings() is not None:
        from uring.integrations.django.commit_hooks import change_on_commit, open_transactions

        if transactions := open_transactions():
            own.check(name, **arguments)
            _warn_of_own_client()
            change_on_commit(transactions, partial(change, own))
            return None
    return change(own)


@cache
def _warn_of_own_client() -> None:
    log.warning(
        "changes to delayed tasks can be lost after they are committed: the outbox uses the "
        "setting URING, so move Celery's uring_endpoints, uring_token and the like there"
    )
