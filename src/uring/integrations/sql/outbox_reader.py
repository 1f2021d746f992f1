"""Reads outbox rows for jobs that must still run while the database is down or hangs."""

from __future__ import annotations

import threading
from concurrent.futures import Future
from queue import Empty, SimpleQueue

from uring.integrations.sql.backend import Backend
from uring.integrations.sql.outbox_table import Row, read_rows
from uring.integrations.sql.table_access import has_table

WAIT_SECONDS = 3.0
"""How long a job waits for the database before it starts without an answer."""
IDLE_SECONDS = 10.0
"""How long the thread and its connection are kept without a request."""


class OutboxReader:
    """Reads in one thread of its own, so that jobs share a connection and can stop waiting."""

    def __init__(self, backend: Backend) -> None:
        self._backend = backend
        self._requests: SimpleQueue[tuple[str, Future[Row | None]]] = SimpleQueue()
        self._lock = threading.Lock()
        self._has_thread = False
        self._late: Future[Row | None] | None = None
        self._is_failing = False

    def read(self, digest: str) -> Row | None:
        """Return the timer's pending change, or None if it has none or the outbox is unreadable."""
        if self._late is not None and not self._late.done():
            return None
        answer: Future[Row | None] = Future()
        with self._lock:
            self._requests.put((digest, answer))
            if not self._has_thread:
                threading.Thread(target=self._serve, name="uring-outbox", daemon=True).start()
                self._has_thread = True
        try:
            row = answer.result(WAIT_SECONDS)
        except Exception as error:
            self._late = answer
            if not self._is_failing:
                self._is_failing = True
                text = "jobs start without checking an outbox for cancellations: %r"
                self._backend.log.warning(text, error)
            return None
        self._is_failing = False
        return row

    def _serve(self) -> None:
        while (request := self._next_request()) is not None:
            digest, answer = request
            try:
                answer.set_result(self._read_with_retry(digest))
            except Exception as error:
                answer.set_exception(error)
        self._backend.release_connection(close=True)

    def _next_request(self) -> tuple[str, Future[Row | None]] | None:
        while True:
            try:
                return self._requests.get(timeout=IDLE_SECONDS)
            except Empty:
                with self._lock:
                    if self._requests.empty():
                        self._has_thread = False
                        return None

    def _read_with_retry(self, digest: str) -> Row | None:
        try:
            return self._read(digest)
        except Exception:  # the connection may be older than a restart of the database
            return self._read(digest)

    def _read(self, digest: str) -> Row | None:
        backend = self._backend
        has_failed = True
        try:
            with backend.connect() as connection:
                exists = has_table(connection, connection.outbox_table)
                rows = read_rows(connection, backend.prefix, [digest]) if exists else []
            has_failed = False
        finally:
            backend.release_connection(close=has_failed)
        return next(iter(rows), None)
