"""Runs queries in a helper thread that borrows the caller's database connection.

This lets the caller time out if the database does not respond.  It also works in async code, where
Django refuses to run queries.
"""

import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import closing, contextmanager, nullcontext
from contextvars import copy_context

from django.db import Error, connections

from uring.integrations.django.commit_hooks import is_in_real_transaction
from uring.integrations.django.databases import bypass_pool, unpooled
from uring.integrations.django.job_connections import call_and_clean_up, pool_of
from uring.integrations.private_parts import DEC_THREAD_SHARING, INC_THREAD_SHARING
from uring.integrations.sql.bounded_calls import LateCall
from uring.utils.runtime.asyncio import AsyncioRuntime

_hanging: dict[str, LateCall] = {}
"""The last call that timed out, for each database alias."""


class NoAnswer(Exception):
    """The database did not respond within the timeout."""


def call_in_thread[T](
    using: str,
    function: Callable[[], T],
    seconds: float | None = None,
    *,
    avoids_pool: bool = False,
) -> T:
    """Call ``function`` in a helper thread, and raise NoAnswer if it takes over ``seconds``.

    The thread uses the caller's connection to ``using``, which must not have an open transaction.
    If the caller is not connected, and ``avoids_pool`` is True or no pool is open yet, the thread
    uses a connection of its own instead.
    """
    late = _hanging.setdefault(using, LateCall())
    if seconds is not None and late.blocks_new_calls():
        raise NoAnswer
    loan = _Loan(using, function, avoids_pool)
    if not loan.start():
        return function()
    try:
        wait([loan.outcome], seconds)
    finally:
        has_ended = loan.take_back()
    if not has_ended:
        late.remember(loan.outcome)
        raise NoAnswer
    return loan.outcome.result()


def outside_transaction[T](using: str, function: Callable[[], T]) -> T:
    """Call ``function`` where the connection to ``using`` has no transaction, so it can be lent.

    Inside a transaction, that is another thread.  The caller's connection would see uncommitted
    rows, and a timeout would take it away together with its transaction.
    """
    if is_in_real_transaction(connections[using]):
        with ThreadPoolExecutor(1, initializer=bypass_pool, initargs=(using,)) as thread:
            return thread.submit(call_and_clean_up, function).result()
    with _borrowed(using):
        return function()


def with_reconnect[T](using: str, read: Callable[[], T]) -> T:
    """Call ``read``, and retry it with a new connection, in case the database has restarted."""
    if connections[using].connection is not None:
        try:
            return read()
        except Error:
            connections[using].close()
    return read()


@contextmanager
def _borrowed(using: str) -> Iterator[None]:
    """Close the connection to ``using`` on exit if the block opened it.

    The calling thread or async task may never close the connection itself, and would leak it.
    Synchronous code in the main thread keeps its connection.
    """
    is_new = connections[using].connection is None
    try:
        yield
    finally:
        is_async = AsyncioRuntime().current_loop() is not None
        is_main = threading.current_thread() is threading.main_thread() and not is_async
        if is_new and not is_main and connections[using].connection is not None:
            call_in_thread(using, connections[using].close)


class _Loan[T]:
    def __init__(self, using: str, function: Callable[[], T], avoids_pool: bool) -> None:
        self.outcome: Future[T] = Future()
        self._using = using
        self._function = function
        self._connection = connections[using]
        pool = pool_of(self._connection)
        is_pooled = pool is not None and self._connection.connection is None
        self._is_own = is_pooled and (avoids_pool or getattr(pool, "closed", False))
        if self._is_own:
            self._connection = unpooled(using)
        self._decided = threading.Event()
        self._is_abandoned = False

    def start(self) -> bool:
        """Start the thread, or return False if that is impossible, as at interpreter shutdown."""
        if sys.is_finalizing():
            return False
        thread = threading.Thread(target=copy_context().run, args=(self._run,), daemon=True)
        INC_THREAD_SHARING.get(self._connection)()
        try:
            thread.start()
        except RuntimeError:
            DEC_THREAD_SHARING.get(self._connection)()
            return False
        return True

    def take_back(self) -> bool:
        """Take the connection back from the thread, and return whether the call has finished.

        If the call is still running, the helper thread keeps the connection and closes it later,
        and the caller gets a new connection.
        """
        self._is_abandoned = not self.outcome.done()
        self._decided.set()
        if self._is_own:
            return not self._is_abandoned
        if self._is_abandoned:
            del connections[self._using]
            return False
        DEC_THREAD_SHARING.get(self._connection)()
        return True

    def _run(self) -> None:
        connections[self._using] = self._connection
        try:
            with closing(self._connection) if self._is_own else nullcontext():
                result = self._function()
            self.outcome.set_result(result)
        except BaseException as error:
            self.outcome.set_exception(error)
        self._decided.wait()
        if self._is_abandoned:
            self._connection.close()
