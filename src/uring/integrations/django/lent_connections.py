"""Uses the caller's database connection in another thread.

This lets the caller stop waiting for a database that does not answer.  It also works in async code,
where Django refuses to run queries.
"""

from __future__ import annotations

import asyncio
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Future, wait
from contextlib import contextmanager
from contextvars import copy_context
from typing import Any, Generic, TypeVar

from django.db import connections

from uring.integrations.django.lazy_client import context

T = TypeVar("T")
RETRY_SECONDS = 10.0
"""How long a call that still hangs makes further calls fail immediately, so threads stay few."""
_hanging: dict[str, tuple[Future[Any], float]] = {}
"""The last call to each database that has timed out, and when it did."""


class NoAnswer(Exception):
    """The database has not answered in time."""


def call_in_thread(using: str, function: Callable[[], T], seconds: float | None = None) -> T:
    """Return ``function()``, or raise NoAnswer after ``seconds``.  No transaction may be open."""
    clock = context.runtime.seconds
    if seconds is not None and using in _hanging:
        earlier, since = _hanging[using]
        if not earlier.done() and clock() < since + RETRY_SECONDS:
            raise NoAnswer
    loan = _Loan(using, function)
    if not loan.start():
        return function()
    try:
        wait([loan.outcome], seconds)
    finally:
        has_ended = loan.take_back()
    if not has_ended:
        _hanging[using] = loan.outcome, clock()
        raise NoAnswer
    return loan.outcome.result()


@contextmanager
def borrowed(using: str) -> Iterator[None]:
    """Leave no new connection in a thread or a task that may never close it."""
    is_new = connections[using].connection is None
    try:
        yield
    finally:
        is_main = threading.current_thread() is threading.main_thread() and not _is_async()
        if is_new and not is_main and connections[using].connection is not None:
            call_in_thread(using, connections[using].close)


def _is_async() -> bool:
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return False
    return True


class _Loan(Generic[T]):
    def __init__(self, using: str, function: Callable[[], T]) -> None:
        self.outcome: Future[T] = Future()
        self._using = using
        self._function = function
        self._connection = connections[using]
        self._decided = threading.Event()
        self._is_abandoned = False

    def start(self) -> bool:
        """Return False if there are no new threads, as at the interpreter's exit."""
        if sys.is_finalizing():
            return False
        thread = threading.Thread(target=copy_context().run, args=(self._run,), daemon=True)
        self._connection.inc_thread_sharing()
        try:
            thread.start()
        except RuntimeError:
            self._connection.dec_thread_sharing()
            return False
        return True

    def take_back(self) -> bool:
        """Return whether the call has ended.  If not, the caller gets a new connection."""
        self._is_abandoned = not self.outcome.done()
        self._decided.set()
        if self._is_abandoned:
            del connections[self._using]
            return False
        self._connection.dec_thread_sharing()
        return True

    def _run(self) -> None:
        connections[self._using] = self._connection
        try:
            self.outcome.set_result(self._function())
        except BaseException as error:
            self.outcome.set_exception(error)
        self._decided.wait()
        if self._is_abandoned:
            self._connection.close()
