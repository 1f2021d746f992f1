"""Runs database queries with a timeout, for callers that must not hang with the database."""

import math
import threading
from collections.abc import Callable
from concurrent.futures import Future, wait
from functools import partial
from queue import Empty, SimpleQueue
from typing import Any

from uring.utils.runtime.base import monotonic

WAIT_SECONDS = 3.0
"""How long a caller waits for a query before it gets a TimeoutError."""
RETRY_SECONDS = 10.0
"""How long new calls fail immediately while a timed-out call is still hanging.

Each hanging call occupies a thread and a connection, so this keeps them from piling up.
"""
IDLE_SECONDS = 3.0
"""How long the idle thread waits for a request before it closes its connection and exits.

After a test run, DROP DATABASE waits for that connection for only five seconds.
"""
type _Request = tuple[Callable[[], Any], Future[Any]]


class LateCall:
    """Remembers the last call that timed out, so that new calls can fail while it hangs."""

    def __init__(self) -> None:
        self._answer: Any = None
        self._retry_at = -math.inf

    def remember(self, answer: Any) -> None:
        """Note that the future or task ``answer`` has just timed out."""
        self._answer = answer
        self._retry_at = monotonic() + RETRY_SECONDS

    def blocks_new_calls(self) -> bool:
        return monotonic() < self._retry_at and not self._answer.done()


class BoundedCalls:
    """Runs queries in one background thread, so callers share a connection and can time out."""

    def __init__(
        self,
        release_connection: Callable[..., None],
        prepare_thread: Callable[[], None] = lambda: None,
    ) -> None:
        self._release_connection = release_connection
        self._prepare_thread = prepare_thread
        self._thread: _QueryThread | None = None
        self._lock = threading.Lock()
        self._late = LateCall()

    def call[T](self, function: Callable[[], T]) -> T:
        """Call ``function`` in the thread and return its result, or raise TimeoutError.

        ``function`` must be read-only, because it is retried once after an error.  While an earlier
        call is still hanging, new calls fail immediately for ``RETRY_SECONDS``.
        """
        if not self._late.blocks_new_calls():
            answer = self._wait_for(partial(self._call_with_retry, function))
            if answer.done():
                result: T = answer.result()
                return result
            self._late.remember(answer)
        raise TimeoutError(f"no answer within {WAIT_SECONDS:g} s")

    def _wait_for(self, function: Callable[[], Any]) -> Any:
        """Submit ``function``, and return its future once it is done or the wait times out."""
        answer: Future[Any] = Future()
        with self._lock:
            thread = self._thread
            # The thread is also gone in a forked child.
            if thread is None or thread.is_retired or not thread.is_alive():
                thread = _QueryThread(self._lock, self._release_connection)
                self._thread = thread
                thread.requests.put((self._prepare_thread, Future()))
                thread.start()
            thread.requests.put((function, answer))
        # After a failover, a query on an old connection may hang long after the database is back.
        if not wait([answer], WAIT_SECONDS).done:
            thread.is_retired = True
        return answer

    def _call_with_retry[T](self, function: Callable[[], T]) -> T:
        try:
            return self._call_once(function)
        # The connection may be stale after a database restart, so retry with a new one.
        except Exception:
            return self._call_once(function)

    def _call_once[T](self, function: Callable[[], T]) -> T:
        has_failed = True
        try:
            result = function()
            has_failed = False
        finally:
            self._release_connection(close=has_failed)
        return result


class _QueryThread(threading.Thread):
    def __init__(self, lock: threading.Lock, release_connection: Callable[..., None]) -> None:
        super().__init__(name="uring-outbox", daemon=True)
        self.requests: SimpleQueue[_Request] = SimpleQueue()
        self.is_retired = False
        """Whether new requests must go to another thread."""
        self._lock = lock
        self._release_connection = release_connection

    def run(self) -> None:
        while (request := self._next_request()) is not None:
            function, answer = request
            try:
                answer.set_result(function())
            except BaseException as error:
                answer.set_exception(error)
        self._release_connection(close=True)

    def _next_request(self) -> _Request | None:
        while True:
            try:
                return self.requests.get(timeout=IDLE_SECONDS)
            except Empty:
                with self._lock:
                    if self.requests.empty():
                        self.is_retired = True
                        return None
