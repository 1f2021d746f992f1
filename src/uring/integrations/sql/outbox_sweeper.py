"""Relays leftover outbox rows in the background.

Workers do this continuously.  Other processes do it only until they have caught up.
"""

from __future__ import annotations

import random
from collections.abc import Awaitable, Callable
from functools import partial
from typing import TypeVar

from uring.client.errors import is_transient
from uring.client.key_calls import KeyCalls
from uring.errors import Unavailable, UringError
from uring.integrations.sql.backend import Backend
from uring.integrations.sql.outbox_relay import Relay, by_set
from uring.integrations.sql.outbox_table import CLAIM_SECONDS, OutboxTable
from uring.integrations.sql.row_locks import RowBusy
from uring.recipes.timers import Keys
from uring.runtime.base import Condition, monotonic

T = TypeVar("T")
SWEEP_SECONDS = 1.0
WARNING_SECONDS = 60.0
"""The minimum interval between warnings that rows cannot be relayed."""


class Sweeper:
    """Relays the leftover outbox rows of one database in the background.

    There is one sweeper per backend and client connection, and it stops when the client closes.
    Its coroutines run in the client's event loop, while ``_work`` runs in a thread or greenlet.
    """

    def __init__(self, backend: Backend) -> None:
        self.unreachable: str | None = None
        """The timer set whose relay timed out, if any.  While it is set, commits do not wait."""
        self._backend, self._runtime = backend, backend.context.runtime
        self._state, self._changed = backend.context.state, Condition(self._runtime)
        self._table = OutboxTable(backend, SWEEP_SECONDS)
        self._is_permanent = self._is_wanted = self._is_running = self._is_stopped = False
        self._warned_at = -WARNING_SECONDS
        self._state.resources[self] = None

    @classmethod
    async def of(cls, backend: Backend) -> Sweeper:
        sweepers = backend.context.state.shared(cls)
        return sweepers.get(backend) or sweepers.setdefault(backend, cls(backend))

    async def start(self, *, permanent: bool = False) -> None:
        """Start relaying rows.  Unless ``permanent`` is True, stop once none are left."""
        self._is_permanent, self._is_wanted = self._is_permanent or permanent, True
        if not self._is_running:
            self._is_running = True
            self._runtime.spawn(self._serve())

    async def stop(self) -> None:
        self._is_stopped = True
        self._changed.notify()
        if self._state.shared(Sweeper).get(self._backend) is self:
            del self._state.shared(Sweeper)[self._backend]
        await self._changed.until(lambda: not self._is_running, self._backend.context.timeout)

    _abandon = stop

    async def _serve(self) -> None:
        try:
            while self._is_wanted and not self._is_stopped:
                self._is_wanted = False
                await self._backend.in_background(self._work)
        finally:
            self._is_running = False
            self._changed.notify()

    def _work(self) -> None:
        backend, began = self._backend, monotonic()
        try:
            while not self._is_stopped:
                try:
                    if self._sweep():
                        continue
                    if not self._is_permanent and self._has_caught_up(began):
                        return
                except RowBusy:
                    pass
                except Exception as error:
                    self._warn(error)
                    backend.release_connection(close=True)
                backend.release_connection(close=False)
                pause = SWEEP_SECONDS * random.uniform(0.5, 1)
                backend.wait(self._changed.until(lambda: self._is_stopped, pause))
        finally:
            backend.release_connection(close=True)

    def _sweep(self) -> bool:
        """Relay one batch, and return whether that has removed any row."""
        if self.unreachable is not None:
            self._probe(Keys(self.unreachable))
        if not self._table.exists():
            return False
        relay, deleted = Relay(self._table, self._ask, CLAIM_SECONDS), 0
        for timers, claims in by_set(self._table.claim_leftovers()).items():
            try:
                deleted += relay.relay(timers, claims)
            except UringError as error:
                if is_transient(error):
                    raise
                self._warn(error)  # the token may be valid for the other sets
        return deleted > 0

    def _probe(self, keys: Keys) -> None:
        try:
            self._ask(lambda calls: calls.look(keys.outbox))
        except UringError as error:
            if is_transient(error):
                raise
        self.unreachable = None

    def _has_caught_up(self, began: float) -> bool:
        """Return whether all rows that are left were created after this sweeper began."""
        if not self._table.exists():
            return True
        elapsed = monotonic() - began  # first, because the query's answer may be delayed
        backlog = self._table.backlog()
        return not backlog.size or backlog.age < elapsed - SWEEP_SECONDS

    def _warn(self, error: Exception) -> None:
        if not self._is_stopped and monotonic() >= self._warned_at + WARNING_SECONDS:
            self._warned_at = monotonic()
            self._backend.log.warning("cannot relay the outbox of timers, will retry: %s", error)

    def _ask(self, request: Callable[[KeyCalls], Awaitable[T]]) -> T:
        return self._backend.wait(self._unless_stopped(partial(request, self._state.calls)))

    async def _unless_stopped(self, request: Callable[[], Awaitable[T]]) -> T:
        if not self._is_stopped:
            task = self._runtime.start(request(), self._changed.notify)
            try:
                await self._changed.until(lambda: task.is_done or self._is_stopped)
            finally:
                task.cancel()
            if task.is_done:
                return task.result()
        raise Unavailable("the relay has stopped")
