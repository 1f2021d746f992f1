"""Runs the project's jobs in the test's own thread during ``uring_node.advance()``.

Other threads could not see the data in the test's uncommitted transaction.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager
from functools import partial
from queue import Empty, SimpleQueue
from typing import TYPE_CHECKING
from weakref import WeakKeyDictionary

from uring.integrations.django.commit_hooks import Hook, waiting_hooks
from uring.integrations.django.lazy_client import context
from uring.integrations.django.registry import Job, add_job_hooks, jobs

if TYPE_CHECKING:
    from uring.client.sync import Run

STOP_POLL_SECONDS = 0.005
_applied: WeakKeyDictionary[Hook, object] = WeakKeyDictionary()
"""The client's configuration when each change was applied, which identifies the test's node."""


def apply_timer_changes() -> None:
    for change in waiting_hooks():
        if _applied.get(change) is not context.configuration:
            _applied[change] = context.configuration
            change.apply()


@contextmanager
def inline_worker() -> Iterator[Callable[[float], None]]:
    """Start all jobs, and yield a function that runs the next due job in the calling thread."""
    calls: SimpleQueue[tuple[Job, Run, Future[None]]] = SimpleQueue()

    def hand_over(job: Job, run: Run) -> None:
        done: Future[None] = Future()
        calls.put((job, run, done))
        done.result()

    def call_next(timeout: float) -> None:
        try:
            job, run, done = calls.get(timeout=timeout)
        except Empty:
            return
        try:
            job.call(run)
            apply_timer_changes()
        except BaseException as error:
            done.set_exception(error)
        else:
            done.set_result(None)

    apply_timer_changes()
    add_job_hooks()
    started = [job.start(partial(hand_over, job)) for job in jobs]
    try:
        yield call_next
    finally:
        for each in started:
            each.stop()
        while any(each._core._is_running for each in started):
            call_next(STOP_POLL_SECONDS)
