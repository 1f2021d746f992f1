"""Runs delayed tasks in the process that scheduled them, for ``task_always_eager``."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager
from functools import partial
from queue import Empty, SimpleQueue
from typing import Any, NamedTuple

from celery import Celery

from uring.client.jobs.time_travel import inline_workers
from uring.client.sync import Run, Timers
from uring.integrations.celery.django_project import django_settings
from uring.integrations.celery.signatures import decode

STOP_POLL_SECONDS = 0.005


class _Registration(NamedTuple):
    app: Celery[Any]
    timers: Timers
    node: object
    """The client's configuration, which is replaced for each test's node."""


_registered: dict[str, _Registration] = {}
"""By the name of the set of timers."""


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
    calls: SimpleQueue[tuple[Celery[Any], Run, Future[None]]] = SimpleQueue()

    def hand_over(app: Celery[Any], run: Run) -> None:
        done = Future[None]()
        calls.put((app, run, done))
        done.result()

    def call_next(timeout: float) -> None:
        try:
            app, run, done = calls.get(timeout=timeout)
        except Empty:
            return
        try:
            run_task(app, run.data)  # with task_eager_propagates, advance() raises the task's error
            _apply_timer_changes()
        finally:
            done.set_result(None)

    started = []
    for app, timers, node in list(_registered.values()):
        if node is _node_of(timers):
            timers.start(partial(hand_over, app), concurrency=1)
            started.append(timers)
    try:
        yield call_next
    finally:
        for each in started:
            each.stop()
        while any(each._core._is_running for each in started):
            call_next(STOP_POLL_SECONDS)


def _node_of(timers: Timers) -> object:
    return timers._core._context.configuration


def _apply_timer_changes() -> None:
    if django_settings() is not None:
        from uring.integrations.django.inline_worker import apply_timer_changes

        apply_timer_changes()
