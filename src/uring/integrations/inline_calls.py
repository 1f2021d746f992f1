"""Runs jobs in the test's own thread during ``uring_node.advance()``.

Workers normally call jobs in other threads, whose database connections cannot see the data in the
test's uncommitted transaction.
"""

from collections.abc import Callable
from concurrent.futures import Future
from functools import partial
from queue import Empty, SimpleQueue
from threading import Lock
from typing import Any, Self

from uring.client.internal import is_running
from uring.client.sync import Schedule, Timers

STOP_POLL_SECONDS = 0.005


class InlineCalls:
    """A queue of calls that worker threads submit, and that the test's thread runs.

    On exit, this context manager stops its ``services``, and runs any calls that they still submit.
    If ``raises_in_test`` is True, an exception from a call propagates to the test instead of the
    worker, which treats the call as successful.
    """

    def __init__(self, *, raises_in_test: bool = False) -> None:
        self.services: list[Schedule | Timers] = []
        self._raises_in_test = raises_in_test
        self._calls: SimpleQueue[tuple[Callable[[], Any], Future[Any]]] = SimpleQueue()
        self._closing = Lock()
        self._is_closed = False

    def hand_over[T](self, function: Callable[..., T], *arguments: object) -> T:
        """Wait until the test's thread has called ``function``, and return its result."""
        outcome: Future[T] = Future()
        with self._closing:
            if self._is_closed:
                raise RuntimeError("advance() has returned, so the test makes no more calls")
            self._calls.put((partial(function, *arguments), outcome))
        return outcome.result()

    def call_next(self, timeout: float) -> None:
        """Run the next queued call in this thread, if one arrives within ``timeout`` seconds."""
        try:
            call, outcome = self._calls.get(timeout=timeout)
        except Empty:
            return
        try:
            outcome.set_result(call())
        except BaseException as error:
            if self._raises_in_test:
                outcome.set_result(None)
                raise
            outcome.set_exception(error)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *raised: object) -> None:
        for each in self.services:
            each.stop()
        while any(is_running(each) for each in self.services):
            self.call_next(STOP_POLL_SECONDS)
        # A stopped service has finished its jobs, but a call of its ``rate_limit`` function may
        # still be queued.  Refuse new calls and drain the queue, so that no worker thread stays
        # blocked.
        with self._closing:
            self._is_closed = True
        while not self._calls.empty():
            self.call_next(0)
