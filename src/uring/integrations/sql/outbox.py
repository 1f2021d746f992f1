"""The transactional outbox, which makes timer changes part of a database transaction.

``set`` and ``cancel`` only write a row to the outbox table, so a rollback undoes them.  The outbox
modules use these terms:

- To *relay* a committed row is to apply it to the cluster and then delete it.  The committing
  process tries this first, right after its commit.
- The *sweeper* is a background loop that relays the rows left over after a crash or an outage.
- A *digest* is the hash of a timer's set and name.  It is the row's key, so each timer has at most
  one row.
- A *series* is the list of changes that have been merged into one row.
- A *reservation* leaves a row to one relay for a few seconds, to avoid duplicate work.
- A *guard* is a key in the cluster that a relay checks and rewrites with each change, so that a
  slow relay cannot overwrite a newer change.
- A *receipt* is an entry in a guard that marks a row as applied, so that it is not applied twice.

With an ``ItemBackend``, the same code relays changes to assignment items.
"""

import math
from collections import defaultdict
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial

from attrs import frozen

from uring.client import endpoint_override
from uring.client.calls.keys import KeyCalls
from uring.client.jobs.time_travel import now_ms
from uring.errors import DiskFull, Unavailable, UringError
from uring.integrations.sql.backend import Backend, Connection
from uring.integrations.sql.item_backend import ItemBackend, item_set_name
from uring.integrations.sql.outbox_guards import keys_of, refuse_older_relays
from uring.integrations.sql.outbox_problems import undecodable
from uring.integrations.sql.outbox_relay import Relay, by_set
from uring.integrations.sql.outbox_sweeper import Sweeper, is_cluster_outage
from uring.integrations.sql.outbox_table import (
    BATCH_ROWS,
    Backlog,
    OutboxTable,
    Reservation,
    Row,
    write_rows,
)
from uring.integrations.sql.row_locks import RowBusy, atomic_with_row
from uring.integrations.sql.table_access import Access
from uring.integrations.sql.timer_cancellation import running_timer
from uring.utils.batching import slices

BUSY_SECONDS = 0.1
"""How long a relay waits for SQLite's write lock after a commit.

The wait is short, because the timer that was just set may already be running a job that holds the
lock.
"""
_POLL_SECONDS = 0.05


@frozen
class Timeouts:
    """How long a commit waits for the cluster.  After that, the sweeper relays its rows."""

    answer_seconds: float | None
    """The timeout for each cluster request, or None for the client's."""
    total_seconds: float


SHORT_TIMEOUTS = Timeouts(answer_seconds=0.3, total_seconds=0.5)
TEST_TIMEOUTS = Timeouts(answer_seconds=None, total_seconds=math.inf)
"""Tests get no short timeouts, so that they do not fail on a slow machine."""


def sets_by_digest(rows: Iterable[Row]) -> dict[str, str]:
    """Map each row's digest to the name of its timer set, which is all that a commit hook needs."""
    return {row.digest: row.set_name for row in rows}


def _batches(sets: Mapping[str, str]) -> list[tuple[str, Sequence[str]]]:
    """Split the rows' digests into batches that each belong to a single timer set.

    Do not sort the digests.  A digest's first byte selects its guard key, so sorting would put rows
    with the same guard key in the same batch.  Each of those rows would then need its own cluster
    transaction.
    """
    grouped = defaultdict(list)
    for digest, timers in sets.items():
        grouped[timers].append(digest)
    return [(timers, it) for timers in grouped for it in slices(grouped[timers], BATCH_ROWS)]


def _relay_all(relay: Relay, reservations: Iterable[Reservation]) -> None:
    """Relay the rows of all sets, and raise Unavailable if one cannot be decoded."""
    for timers, of_set in by_set(reservations).items():
        relay.relay(timers, of_set)
    if relay.undecodable:
        raise Unavailable(undecodable(relay.undecodable[0]))


@frozen
class OpenTransaction:
    """The transaction of a caller who makes a change that takes effect immediately."""

    connection: Connection
    changed: frozenset[str]
    """The digests of the rows that the transaction has written."""
    is_shared: bool = False
    """Whether the backend's connection is this one too, as in a test that never commits."""


@frozen
class Outbox:
    backend: Backend
    caller: OpenTransaction | None = None
    """A transaction whose rows :meth:`flush` must not relay, and whose locks it must not await."""

    # -- in a transaction ------------------------------------------------------------------------

    def add(self, connection: Connection, rows: Collection[Row]) -> bool:
        """Write ``rows`` in the current transaction, or return False if the table is missing."""
        if (running := running_timer.get()) is not None:
            running.before_own_changes(rows)
        self.backend.choose_outbox_table(connection)
        return write_rows(self.backend, connection, rows)

    def after_commit(self, sets: Mapping[str, str]) -> None:
        """Relay a committed transaction's rows.  This waits only briefly, and never raises.

        ``sets`` maps each row's digest to the name of its timer set.
        """
        backend = self.backend
        timeouts = TEST_TIMEOUTS if endpoint_override.is_active() else SHORT_TIMEOUTS
        sweeper = None
        try:
            sweeper = backend.wait(Sweeper.of(backend))
            if self._relay_quickly(sweeper, sets, timeouts):
                return
        except RowBusy:
            pass
        except Exception:
            backend.log.exception("cannot relay changes after a commit; they remain in the outbox")
        if sweeper is not None:
            if timeouts is TEST_TIMEOUTS:
                sweeper.hold_test_clock(list(sets))
            backend.wait(sweeper.start())

    def _relay_quickly(self, sweeper: Sweeper, sets: Mapping[str, str], timeouts: Timeouts) -> bool:
        """Relay the rows within a short time limit, and return whether all have left the outbox."""
        context = self.backend.context
        relay = Relay(
            OutboxTable(self.backend, BUSY_SECONDS),
            partial(self._ask_briefly, seconds=timeouts.answer_seconds),
            seconds=timeouts.answer_seconds or context.timeout,
            known_guards=sweeper.known_guards,
            deadline=context.runtime.seconds() + timeouts.total_seconds,
        )
        now = now_ms(context)
        is_done = True
        for timers, digests in _batches(sets):
            if relay.is_late:
                sweeper.note_commit(digests, now)
                is_done = False
            elif not self._relay_batch(sweeper, relay, timers, digests, now):
                is_done = False
        return is_done

    def _relay_batch(
        self, sweeper: Sweeper, relay: Relay, timers: str, digests: Collection[str], now: int
    ) -> bool:
        if sweeper.unreachable:
            # The cluster is down, so leave the rows to the sweeper.  Reserving them records their
            # commit time, from which ``after`` delays are measured, so the outage does not extend
            # those delays.
            relay.table.reserve(digests, now)
            return False
        expected = relay.deleted + len(digests)
        try:
            relay.reserve_and_relay(timers, digests, now)
        except DiskFull:
            return False  # The sweeper retries, and reports that the cluster is full.
        except (UringError, TimeoutError) as error:
            if isinstance(error, UringError) and not is_cluster_outage(error):
                raise
            sweeper.unreachable = timers
            self.backend.log.warning(
                "changes remain in the outbox until the cluster is available: %s", error
            )
            return False
        return relay.deleted == expected or not relay.table.read(digests)

    def _ask_briefly[T](
        self, request: Callable[[KeyCalls], Awaitable[T]], seconds: float | None
    ) -> T:
        context = self.backend.context

        async def ask() -> T:
            transport = context.transport
            calls = KeyCalls(transport, transport.limits._replace(wait_for_ready=False))
            if seconds is None:
                return await request(calls)
            return await context.runtime.timeout(seconds, request(calls))

        return self.backend.wait(ask())

    # -- outside a transaction -------------------------------------------------------------------

    def flush(self, digests: Iterable[str]) -> None:
        """Relay any pending changes for these timers, and wait until they have left the outbox.

        Raises UringError if that fails or times out.
        """
        free = list(digests)
        if (caller := self.caller) is not None:
            # SQLite has a single lock for the whole database.
            locks_all = caller.connection.vendor == "sqlite" and not caller.is_shared
            locked = [each for each in free if locks_all or each in caller.changed]
            free = [] if locks_all else [each for each in free if each not in caller.changed]
            if not caller.is_shared:
                self._apply_locked(locked)
        for batch in slices(free, BATCH_ROWS):
            self._flush(batch)

    def _apply_locked(self, digests: Collection[str]) -> None:
        """Apply what was committed to these rows, and leave deleting them to the sweeper."""
        rows = self.table.read(digests)
        if not rows:
            return
        relay = Relay(self.table, self._ask, self.backend.context.timeout, deletes=False)
        _relay_all(relay, [Reservation(row.digest, row.change_id, row.set_name) for row in rows])
        self._start_sweeper()
        applied = {row.digest for row in relay.applied}
        if self.table.read([row.digest for row in rows if row.digest not in applied]):
            raise Unavailable(
                "earlier changes cannot leave the outbox while this transaction is open; make the "
                "call after the commit"
            )

    def _flush(self, digests: Collection[str]) -> None:
        backend = self.backend
        runtime = backend.context.runtime
        timeout = backend.context.timeout
        deadline = runtime.seconds() + timeout
        table = self.table
        waiting = {row.digest: row.series_id for row in table.read(digests)}
        while waiting:
            relay = Relay(table, self._ask, timeout)
            with suppress(RowBusy):
                _relay_all(relay, table.reserve(waiting, now_ms(backend.context), force=True))
            # If a row that this call applied has changed again, stop waiting for it.  The new
            # change was made after the flush began, so the flush does not have to include it.
            applied = {row.digest: row.change_id for row in relay.applied}
            waiting = {
                row.digest: row.series_id
                for row in table.read(waiting)
                if row.series_id == waiting[row.digest]
                and row.change_id == applied.get(row.digest, row.change_id)
            }
            if waiting and runtime.seconds() > deadline:
                raise Unavailable(
                    f"an earlier change has not left the outbox in {timeout:g} s; "
                    "an open transaction may have locked its row"
                )
            if waiting:
                backend.wait(runtime.sleep(_POLL_SECONDS))

    def flush_all(self) -> None:
        self.flush(self.table.digests())

    def flush_if_used(self, digests: Collection[str], access: Access) -> None:
        """Like :meth:`flush`, for a database that may have no outbox, or may be read-only.

        :param access: The result of :meth:`access`.
        """
        if access is Access.WRITABLE:
            self.flush(digests)
        elif access is Access.READ_ONLY and (waiting := self.table.read(digests)):
            self.table.discard_read_only_connection()
            raise Unavailable(f"{waiting[0].title} is waiting in the outbox, but {access.value}")

    def supersede(self, timers: str, rows: Collection[Row], access: Access) -> None:
        """Prepare for changes that bypass the outbox, so that no older outbox row can undo them.

        This relays the timers' pending rows, and invalidates any relay that is still in flight.

        :param rows: The changes that are about to be sent directly to the cluster.
        :param access: The result of :meth:`access`.
        """
        digests = [row.digest for row in rows]
        try:
            self.flush_if_used(digests, access)
            if access is Access.WRITABLE and rows:
                self._ask(partial(refuse_older_relays, keys_of(timers), digests))
        except DiskFull:
            if any(row.record is not None for row in rows):
                raise
            self.overwrite_waiting_rows(rows)

    def overwrite_waiting_rows(self, cancellations: Collection[Row]) -> None:
        """Overwrite the cancelled timers' pending outbox rows with ``cancellations``.

        Called when the cluster is too full to accept the pending rows.  If those rows stayed, they
        would recreate the cancelled timers once the cluster has space again.
        """
        backend = self.backend
        waiting = {row.digest for row in self.table.read([it.digest for it in cancellations])}
        rows = [row for row in cancellations if row.digest in waiting]
        if not rows:
            return
        try:
            with backend.connect() as connection:
                write = partial(write_rows, backend, connection, rows)
                with atomic_with_row(backend, connection, backend.context.timeout, write):
                    pass
        except RowBusy:
            raise Unavailable("an open transaction has locked the outbox row") from None
        self._start_sweeper()

    def access(self) -> Access:
        return self.table.access()

    def backlog(self) -> Backlog:
        return self.table.backlog()

    async def start_relay(self, *, is_used: bool = True) -> None:
        """Start the sweeper, which runs until :meth:`stop_relay` or ``client.close()`` is called.

        :param is_used: False if the program might not use this database for timers at all.
        """
        await (await Sweeper.of(self.backend)).start(permanent=True, is_used=is_used)

    async def stop_relay(self) -> None:
        await (await Sweeper.of(self.backend)).stop()

    @property
    def table(self) -> OutboxTable:
        return OutboxTable(self.backend, self.backend.context.timeout)

    def _start_sweeper(self) -> None:
        sweeper = self.backend.wait(Sweeper.of(self.backend))
        self.backend.wait(sweeper.start())

    def _ask[T](self, request: Callable[[KeyCalls], Awaitable[T]]) -> T:
        async def ask() -> T:
            return await request(self.backend.context.calls)

        return self.backend.wait(ask())


def outbox_of(backend: Backend, set_name: str) -> Outbox:
    """Return the outbox for the changes of a timer set, or of an assignment set."""
    return Outbox(backend if item_set_name(set_name) is None else ItemBackend(backend))


def total_backlog(outboxes: Iterable[Outbox]) -> Backlog:
    backlogs = [each.backlog() for each in outboxes]
    return Backlog(sum(each.size for each in backlogs), max(each.age for each in backlogs))
