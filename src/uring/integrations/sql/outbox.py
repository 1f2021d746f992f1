"""The transactional outbox for timer changes, as used by the framework integrations."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Iterable
from typing import TypeVar

from attrs import frozen

from uring.batching import batched
from uring.client import endpoint_override
from uring.client.errors import is_transient
from uring.client.jobs.time_arguments import now_ms
from uring.client.key_calls import KeyCalls
from uring.errors import Unavailable, UringError
from uring.integrations.sql.backend import Backend, Connection
from uring.integrations.sql.outbox_relay import Relay, by_set, refuse_older_relays
from uring.integrations.sql.outbox_sweeper import Sweeper
from uring.integrations.sql.outbox_table import (
    BATCH_ROWS,
    Backlog,
    OutboxTable,
    Row,
    write_rows,
)
from uring.integrations.sql.row_locks import RowBusy
from uring.integrations.sql.timer_cancellation import running_timer
from uring.recipes.timers import Keys
from uring.runtime.base import monotonic

T = TypeVar("T")
ANSWER_SECONDS = 0.3
"""How long a commit waits for the cluster before leaving its rows to the background relay."""
BUSY_SECONDS = 0.1
"""How long to wait for SQLite's write lock after a commit.  The job of the timer that was just set
may already be holding that lock.
"""
_POLL_SECONDS = 0.05


@frozen
class Outbox:
    backend: Backend

    # -- in a transaction ------------------------------------------------------------------------

    def add(self, connection: Connection, rows: Collection[Row]) -> bool:
        """Write ``rows`` in the current transaction, or return False if the table is missing."""
        if (running := running_timer.get()) is not None:
            running.before_own_changes(rows)
        return write_rows(connection, self.backend.prefix, rows)

    def after_commit(self, digests: Collection[str]) -> None:
        """Relay a committed transaction's rows.  This waits only briefly, and never raises."""
        backend, sweeper = self.backend, None
        try:
            sweeper = backend.wait(Sweeper.of(backend))
            if self._relay_quickly(sweeper, list(digests)):
                return
        except RowBusy:
            pass
        except Exception:
            backend.log.exception("cannot relay timers after a commit; they remain in the outbox")
        if sweeper is not None:
            backend.wait(sweeper.start())

    def _relay_quickly(self, sweeper: Sweeper, digests: list[str]) -> bool:
        """Return whether the rows are gone."""
        patience = self.backend.context.timeout if endpoint_override.is_active() else ANSWER_SECONDS
        table, now = OutboxTable(self.backend, BUSY_SECONDS), self._now_ms()
        relay, is_done = Relay(table, self._ask_briefly, patience), True
        for batch in batched(digests, BATCH_ROWS):
            deleted = 0
            for timers, claims in by_set(table.claim(batch, now)).items():
                try:
                    deleted += 0 if sweeper.unreachable else relay.relay(timers, claims)
                except (UringError, TimeoutError) as error:
                    if isinstance(error, UringError) and not is_transient(error):
                        raise
                    sweeper.unreachable = timers
                    self.backend.log.warning(
                        "timers remain in the outbox until the cluster is available: %s", error
                    )
            if sweeper.unreachable or (deleted < len(batch) and table.read(batch)):
                is_done = False
        return is_done

    def _ask_briefly(self, request: Callable[[KeyCalls], Awaitable[T]]) -> T:
        context = self.backend.context

        async def ask() -> T:
            transport = context.transport
            calls = KeyCalls(transport, transport.limits._replace(wait_for_ready=False))
            if endpoint_override.is_active():  # a test must not depend on the speed of its machine
                return await request(calls)
            return await context.runtime.timeout(ANSWER_SECONDS, request(calls))

        return self.backend.wait(ask())

    # -- outside a transaction -------------------------------------------------------------------

    def flush(self, digests: Iterable[str]) -> None:
        """Relay any pending changes for these timers, and wait until they have left the outbox.

        Raises UringError if that fails or times out.
        """
        backend, timeout = self.backend, self.backend.context.timeout
        table = OutboxTable(backend, timeout)
        relay = Relay(table, self._ask, timeout)
        for batch in batched(list(digests), BATCH_ROWS):
            deadline = monotonic() + timeout
            waiting = {row.digest: row.change_id for row in table.read(batch)}
            while waiting:
                try:
                    claimed = table.claim(waiting, self._now_ms(), force=True)
                    for timers, claims in by_set(claimed).items():
                        relay.relay(timers, claims)
                except RowBusy:
                    pass
                left = {row.digest: row.change_id for row in table.read(waiting)}
                waiting = dict(waiting.items() & left.items())
                if waiting and monotonic() > deadline:
                    raise Unavailable(
                        f"an earlier change of the timer has not left the outbox in {timeout:g} s; "
                        "an open transaction may have locked its row"
                    )
                if waiting:
                    backend.wait(backend.context.runtime.sleep(_POLL_SECONDS))

    def flush_all(self) -> None:
        self.flush(self._table.digests())

    def supersede(self, timers: str, digests: Collection[str]) -> None:
        """Ensure that no older outbox row can undo a change that is about to bypass the outbox."""
        self.flush(digests)
        if digests:
            self._ask(lambda calls: refuse_older_relays(Keys(timers), digests, calls))

    def exists(self) -> bool:
        return self._table.exists()

    def backlog(self) -> Backlog:
        return self._table.backlog()

    async def start_relay(self) -> None:
        """Start relaying leftover rows.  Runs until :meth:`stop_relay` or ``client.close()``."""
        await (await Sweeper.of(self.backend)).start(permanent=True)

    async def stop_relay(self) -> None:
        await (await Sweeper.of(self.backend)).stop()

    @property
    def _table(self) -> OutboxTable:
        return OutboxTable(self.backend, self.backend.context.timeout)

    def _ask(self, request: Callable[[KeyCalls], Awaitable[T]]) -> T:
        async def ask() -> T:
            return await request(self.backend.context.calls)

        return self.backend.wait(ask())

    def _now_ms(self) -> int:
        return now_ms(self.backend.context)
