"""Runs delayed tasks in the process that scheduled them, for ``task_always_eager``."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any, NamedTuple

from celery import Celery

from uring.client.internal import context_of
from uring.client.jobs.time_travel import inline_workers
from uring.client.sync import Run, Timers
from uring.integrations.celery.django_project import django_settings
from uring.integrations.celery.signatures import decode
from uring.integrations.inline_calls import InlineCalls


class _Registration(NamedTuple):
    app: Celery[Any]
    timers: Timers
    node: object
    """The client's configuration, which identifies the test node because each node has its own."""


_registered: dict[str, _Registration] = {}
"""The apps whose delayed tasks ``advance()`` runs, keyed by the name of their timer set."""


def run_task(app: Celery[Any], data: Any) -> None:
    decode(app, data).apply_async()


def run_during_advance(app: Celery[Any], timers: Timers) -> None:
    """Make the test node's ``advance()`` run the application's delayed tasks."""
    _registered[timers.name] = _Registration(app, timers, _node_of(timers))
    if _inline_worker not in inline_workers:
        inline_workers.append(_inline_worker)


@contextmanager
def _inline_worker() -> Iterator[Callable[[float], None]]:
    """Yield a function that runs the next due task in the test's own thread and transaction."""
    # Raise in the test, so that with task_eager_propagates, advance() raises the task's error.
    with InlineCalls(raises_in_test=True) as calls:
        for app, timers, node in list(_registered.values()):
            if node is _node_of(timers):
                timers.start(partial(calls.hand_over, _run_due_task, app), concurrency=1)
                calls.services.append(timers)
        yield calls.call_next


def _run_due_task(app: Celery[Any], run: Run) -> None:
    run_task(app, run.data)
    if django_settings() is not None:
        from uring.integrations.django.inline_worker import apply_timer_changes

        apply_timer_changes()


def _node_of(timers: Timers) -> object:
    return context_of(timers).configuration
