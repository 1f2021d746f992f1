"""Delayed Celery tasks, which are stored as timers until a beat process sends them."""

from collections.abc import Callable
from datetime import datetime, timedelta
from functools import partial
from typing import TYPE_CHECKING, Any, cast
from weakref import WeakKeyDictionary

from celery import Celery
from celery.canvas import Signature
from celery.local import Proxy

from uring.client import InvalidType, InvalidValue, endpoint_override
from uring.client.sync import Timers
from uring.core.recipes.jobs.celery_names import delayed_tasks
from uring.core.recipes.jobs.timer_arguments import Replace, check_replace
from uring.integrations.celery import eager
from uring.integrations.celery.configuration import (
    Configuration,
    can_use_django_client,
    configure,
    read_prefix,
)
from uring.integrations.celery.django_project import django_settings, refuse_own_client
from uring.integrations.celery.signatures import encode
from uring.integrations.private_parts import CELERY_APPLICATION

if TYPE_CHECKING:
    from uring.integrations.django import TimerSet


_configurations = WeakKeyDictionary[Any, Configuration]()
"""The cached configuration for each Celery app, so that the app's calls share one client."""


def send_later(
    signature: Signature[Any],
    *,
    name: str,
    after: float | timedelta | None = None,
    at: datetime | None = None,
    replace: Replace = True,
    using: str | None = None,
    outbox: bool = True,
) -> str | None:
    """Schedule a Celery task to be sent later by beat, and return the task's ID.

    Pass either ``after`` or ``at``.  Inside a Django transaction, the task is scheduled only if the
    transaction commits.  Raises ValueError or TypeError for an invalid argument.

    With ``task_always_eager``, the task runs in this process, without the delay.  In a test that
    has a node, it runs when ``advance()`` reaches its time.

    You can pass a single task's signature, or a chain, group or chord.  The signature is stored
    with Celery's JSON serializer, and is limited to 64 KiB.  If the task uses another serializer,
    such as pickle, ``send_later`` raises TypeError if JSON would change an argument's type.  Beat
    calls ``apply_async``, so routers and publish signals run in beat's process.  A relative
    ``expires`` or ``countdown`` is measured from when beat sends the task.

    To keep the caller's context, this function collects the headers that extensions add, in a dry
    run that publishes nothing.  It covers ``before_task_publish`` receivers, and overrides of
    ``Task.apply_async`` or ``Celery.send_task`` whose code contains ``headers`` and calls
    ``super()``.  Any other override runs only in beat, and causes a warning.  One that adds
    arguments raises ValueError.  In a chain or chord, only the first tasks get the headers.

    In a Django transaction, Celery must use the same cluster and token as the ``URING`` setting,
    unless you pass ``outbox=False``.

    :param signature: The task to send, such as ``remind.s(17)``.
    :param name: Identifies the delayed task, so that you can replace or cancel it.
    :param after: The delay, in seconds or as a timedelta.
    :param at: The datetime at which to send the task.
    :param replace: If False, an existing delayed task with the same ``name`` is kept, and its ID is
        returned.  With "unless_waiting", it is kept only if it is still waiting to be sent.  Inside
        a transaction, the ID is not known yet in either case, so the result is None.
    :param using: The alias of the Django database in which to record the delayed task.  Defaults to
        whichever database has an open transaction.
    :param outbox: If False, a task is stored after the Django transaction commits, and is lost if
        the process dies or the cluster is down just then.  MySQL needs this.
    """
    if not isinstance(signature, Signature):
        raise InvalidType(f"send_later needs a signature, such as remind.s(17), not {signature!r}")
    if (after is None) == (at is None):
        raise InvalidValue("send_later needs exactly one of after=SECONDS and at=DATETIME")
    app = _unwrapped(signature.app)
    data = encode(signature)
    arguments = {"after": after, "at": at, "data": data, "replace": replace}
    if _runs_immediately(app):
        _own_timers(app).check(name, **arguments)
        _after_commit(partial(eager.run_task, app, data))
        return str(data["id"])
    if app.conf.task_always_eager:
        eager.run_during_advance(app, _own_timers(app))

    def store(timers: Timers | TimerSet) -> Any:
        return timers.set(name, after=after, at=at, data=data, replace=replace)

    timer = _change(app, name, using, outbox, store, **arguments)
    stored = data if check_replace(replace) is True else timer and timer.data
    return stored.get("id") if isinstance(stored, dict) else None


def cancel_later(
    app: Celery[Any], name: str, *, using: str | None = None, outbox: bool = True
) -> bool | None:
    """Cancel the task that :func:`send_later` scheduled as ``name``, and return whether it existed.

    ``app`` is your Celery application.  Inside a Django transaction, the cancellation takes effect
    on commit, and this function returns None.  ``using`` and ``outbox`` are as in
    :func:`send_later`.

    A task cannot be cancelled once a beat has begun to send it, so the task should check that it is
    still needed.
    """
    if not isinstance(app, Celery):
        raise InvalidType(f"cancel_later needs the Celery application first, not {app!r}")
    app = _unwrapped(app)
    if _runs_immediately(app):
        _own_timers(app).check(name, after=0)
        return False
    return _change(app, name, using, outbox, lambda timers: timers.cancel(name), after=0)


def _unwrapped(app: Any) -> Celery[Any]:
    """Return the real app behind ``app``, which may be the ``current_app`` proxy.

    The proxy can point to a different app later, so it cannot be stored or used as a cache key.
    """
    unwrapped = CELERY_APPLICATION.get(app)() if isinstance(app, Proxy) else app
    return cast("Celery[Any]", unwrapped)


def _runs_immediately(app: Celery[Any]) -> bool:
    return bool(app.conf.task_always_eager) and not endpoint_override.is_active()


def _configuration(app: Celery[Any]) -> Configuration:
    return _configurations.get(app) or _configurations.setdefault(app, configure(app))


def _own_timers(app: Celery[Any]) -> Timers:
    configuration = _configuration(app)
    return configuration.client.timers(delayed_tasks(configuration.prefix))


def _change[T](
    app: Celery[Any],
    name: str,
    using: str | None,
    outbox: bool,
    change: Callable[[Timers | TimerSet], T],
    **arguments: Any,
) -> T | None:
    """Call ``change`` with the timer set for delayed tasks.

    Inside a Django transaction, the change takes effect on commit.  Without the outbox,
    the call itself is deferred until the commit.  In that case, ``arguments`` are validated
    immediately, so that invalid values still raise inside the transaction.
    """
    if can_use_django_client(app, _configuration(app).client):
        from uring.integrations.django import timers

        return change(timers(delayed_tasks(read_prefix(app)), using=using, outbox=outbox))
    own = _own_timers(app)
    if not _open_transactions():
        return change(own)
    own.check(name, **arguments)
    if outbox:
        refuse_own_client()
    _after_commit(partial(change, own))
    return None


def _open_transactions() -> list[Any]:
    if django_settings() is None:
        return []
    from uring.integrations.django.commit_hooks import open_transactions

    return open_transactions()


def _after_commit(function: Callable[[], object]) -> None:
    """Call ``function`` when the open Django transactions commit, or now if there are none."""
    if transactions := _open_transactions():
        from uring.integrations.django.commit_hooks import change_on_commit

        change_on_commit(transactions, function)
    else:
        function()
