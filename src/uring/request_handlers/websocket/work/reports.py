"""Writes the report of a worker that uses the protocol ``Work``."""

import time
from typing import Any

from attrs import define, field

from uring.core.engine.interface import Engine
from uring.core.keyspace.commands import TxnResult
from uring.core.recipes.partition_workers import REPORT_DELAY_SECONDS, Report
from uring.core.recipes.transactions import Transaction, compare, put_op
from uring.request_handlers.recipe_transactions import as_command
from uring.request_handlers.websocket.work.worker_keys import WorkerKeys

SETTLED_SECONDS = 10.0
"""A connection that closes sooner does not prove that the worker can read its messages."""


@define(eq=False)
class Reporter:
    _engine: Engine
    _clock: Any
    _keys: WorkerKeys
    _token: int
    """The create revision of the worker's key."""
    report: Report
    _stored: str = field(init=False)
    _delayed: Any = field(default=None, init=False)
    _is_closed: bool = field(default=False, init=False)
    _began: float = field(init=False)
    _disconnected_at: int = field(init=False)
    """The ``unread_since`` that the worker's earlier connections have left, or 0."""

    def __attrs_post_init__(self) -> None:
        self._stored = self.report.encode()
        self._began = self._clock.seconds()
        self._disconnected_at = self.report.unread_since

    def store_soon(self) -> None:
        if self._delayed is None and not self._is_closed:
            self._delayed = self._clock.callLater(REPORT_DELAY_SECONDS, self._store)

    def set_unread(self, is_unread: bool) -> None:
        if is_unread != bool(self.report.unread_since):
            self.report.unread_since = int(time.time()) if is_unread else 0
            self.store_soon()

    def set_error(self, number: int, error: str | None) -> None:
        """Mark a partition as failing, or with None, as working."""
        if error is not None:
            self.report.failing.add(number)
            self.report.errors[number] = error
            self.store_soon()
        elif number in self.report.failing:
            self.report.failing.remove(number)
            self.report.errors.pop(number, None)
            self.store_soon()

    def note_stored(self, unread_since: int) -> None:
        """Correct the report if an earlier connection's node has overwritten it."""
        if unread_since and not self.report.unread_since:
            self._disconnected_at = self._disconnected_at or unread_since
            self._store_again()

    def _store_again(self) -> None:
        self._stored = ""
        self.store_soon()

    def close(self, is_registered: bool) -> None:
        """Stop reporting.  If the worker still exists, record that it no longer gets messages."""
        self._is_closed = True
        if self._delayed is not None:
            self._delayed.cancel()
        if is_registered:
            self.set_unread(True)
            if self._disconnected_at and self._clock.seconds() < self._began + SETTLED_SECONDS:
                self.report.unread_since = self._disconnected_at
            self._store()

    def _store(self) -> None:
        self._delayed = None
        keys = self._keys
        self.report.update_loads()
        text = self.report.encode()

        def done(results: Any) -> None:
            if not isinstance(results[0], TxnResult):
                self._store_again()

        if text != self._stored:
            self._stored = text
            fence = compare(keys.worker, "created", self._token)
            txn = Transaction([fence], [put_op(keys.report, text, keys.lease)])
            self._engine.submit([as_command(txn)], done)
