"""Overlaps the calls that mostly wait for a distant store."""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Callable, Generator, Iterable
from concurrent.futures import Future, ThreadPoolExecutor, wait
from functools import partial
from typing import TypeVar

T = TypeVar("T")
R = TypeVar("R")
_WAKE_SECONDS = 0.25
_RESULTS_PER_THREAD = 8


class Pool:
    """Without threads, it runs each call immediately.  A call must not wait for its own pool.

    :param heartbeat: It is also called during a wait, so the work needs timeouts of its own.
    :param backlog: How many calls can wait for a thread before :meth:`submit` blocks.
    """

    def __init__(self, threads: int, heartbeat: Callable[[], None], backlog: int = 0) -> None:
        self._threads = threads
        self._heartbeat = heartbeat
        self._executor = ThreadPoolExecutor(threads) if threads else None
        self._room = threading.Semaphore(threads + backlog)

    def submit(self, call: Callable[[], R]) -> Future[R]:
        if self._executor is None:
            return _call_now(call)
        while not self._room.acquire(timeout=_WAKE_SECONDS):
            self._heartbeat()
        future = self._executor.submit(call)
        future.add_done_callback(lambda _: self._room.release())
        return future

    def result(self, future: Future[R]) -> R:
        self._wait_for(future)
        return future.result()

    def run(self, call: Callable[[], R]) -> R:
        return self.result(self.submit(call))

    def map(self, call: Callable[[T], R], items: Iterable[T]) -> Generator[R, None, None]:
        """Yield the results in order.  Once the generator has ended, none of its calls runs."""
        pending: deque[Future[R]] = deque()
        limit = _RESULTS_PER_THREAD * self._threads
        try:
            for item in items:
                pending.append(self.submit(partial(call, item)))
                while pending and (pending[0].done() or len(pending) > limit):
                    yield self.result(pending[0])
                    pending.popleft()
            while pending:
                yield self.result(pending[0])
                pending.popleft()
        finally:
            for future in [each for each in pending if not each.cancel()]:
                self._wait_for(future)

    def _wait_for(self, future: Future[R]) -> None:
        self._heartbeat()
        while not future.done():
            wait([future], _WAKE_SECONDS)
            self._heartbeat()


def _call_now(call: Callable[[], R]) -> Future[R]:
    future: Future[R] = Future()
    try:
        future.set_result(call())
    except Exception as error:
        future.set_exception(error)
    return future
