"""Prepares an outbox for ``trigger`` and ``cancel_many``, which go directly to the cluster.

A change that is still in the outbox would otherwise undo these calls.  ``timers`` is a Timers
object from the blocking or asyncio client, and ``access`` is the result of ``outbox.access()``.
"""

from collections.abc import Iterator
from typing import Any

from attrs import frozen

from uring.client.internal import context_of
from uring.client.jobs.store import ClientStore
from uring.client.jobs.time_travel import job_time
from uring.client.jobs.timers.editing.filters import KeyFilter, make_filter
from uring.core.recipes.jobs.timer_filters import TimerFilter, TimerState
from uring.core.recipes.jobs.timer_store import Versioned, get_many
from uring.core.recipes.jobs.timers import Record, TimerKeys
from uring.errors import DiskFull
from uring.integrations.sql.backend import Connection, unquoted
from uring.integrations.sql.outbox import Outbox
from uring.integrations.sql.outbox_guards import Guard, guard_key, read_guards
from uring.integrations.sql.outbox_table import Row, read_names, read_rows
from uring.integrations.sql.table_access import Access, outbox_access
from uring.integrations.sql.timer_changes import rows_to_cancel


@frozen
class Trigger:
    timers: Any
    name: str

    def has_rows(self, connection: Connection, prefix: str) -> bool:
        return bool(read_rows(connection, prefix, self._digests()))

    def _digests(self) -> list[str]:
        return [row.digest for row in rows_to_cancel(self.timers, self.name)]

    def prepare(self, outbox: Outbox, access: Access) -> int:
        """Relay the timer's committed change.  Return 0, because a trigger cancels no timers."""
        outbox.flush_if_used(self._digests(), access)
        return 0


@frozen
class BulkCancellation:
    timers: Any
    prefix: str
    concurrency_key: KeyFilter
    state: TimerState | None

    def __attrs_post_init__(self) -> None:
        self._filter()  # validates the arguments

    def _filter(self) -> TimerFilter:
        """Return the filter as of now.  A row's delay can start as late as its first relay."""
        now = job_time(context_of(self.timers))
        return make_filter(now, self.prefix, self.concurrency_key, self.state)

    def selects(self, name: str) -> bool:
        return name.startswith(self.prefix)

    def has_rows(self, connection: Connection, prefix: str) -> bool:
        return any(map(self.selects, read_names(connection, prefix, self.timers.name).values()))

    def prepare(self, outbox: Outbox, access: Access) -> int:
        """Relay the committed changes of the timers whose names are selected.

        A full cluster refuses those changes.  In that case, cancel the matching timers among them,
        and return their count.
        """
        if access in (Access.MISSING, Access.FORBIDDEN):
            return 0
        names = outbox.table.names(self.timers.name)
        digests = [digest for digest, name in names.items() if self.selects(name)]
        try:
            outbox.flush_if_used(digests, access)
        except DiskFull:
            return self._cancel_refused(outbox, outbox.table.read(digests))
        return 0

    def _cancel_refused(self, outbox: Outbox, rows: list[Row]) -> int:
        names = [name for name, pending in self._records(outbox, rows) if self._matches(pending)]
        cancellations = [row for name in names for row in rows_to_cancel(self.timers, name)]
        outbox.overwrite_waiting_rows(cancellations)
        # Delete the stored timers now, so that cancel_many() does not count them a second time.
        for name in names:
            outbox.backend.wait(self.timers.cancel(name))
        return len(names)

    def _records(self, outbox: Outbox, rows: list[Row]) -> Iterator[tuple[str, Record | None]]:
        """Yield each row's name, and its timer as it would be after a relay."""
        if not rows:
            return
        backend = outbox.backend
        keys = TimerKeys(self.timers.name)
        names = [unquoted(row.name) for row in rows]

        async def read() -> tuple[dict[str, Guard], dict[str, Versioned]]:
            calls = backend.context.calls
            guards = await read_guards(keys, {guard_key(keys, row.digest) for row in rows}, calls)
            store = ClientStore(calls, backend.context.runtime)
            return guards, await get_many(store, keys.timer, names)

        guards, timers = backend.wait(read())
        for name, row in zip(names, rows, strict=True):
            change = guards[guard_key(keys, row.digest)].unrelayed(row)
            stored = Record.of(timers.get(name))
            yield name, stored if change is None else change.applied_to(stored, None)

    def _matches(self, record: Record | None) -> bool:
        return record is not None and self._filter().matches(record)


def is_known_empty(outbox: Outbox, steering: Trigger | BulkCancellation) -> bool:
    """Return True if the caller's own connection shows that no selected timer has a row.

    That is the usual case, which then needs no second connection.  SQLite is not asked, because a
    transaction that has read can no longer wait for its write lock.
    """
    caller = outbox.caller
    if caller is None or caller.connection.vendor == "sqlite":
        return False
    try:
        if outbox_access(outbox.backend, caller.connection) is Access.WRITABLE:
            return not steering.has_rows(caller.connection, outbox.backend.prefix)
    except Exception as error:
        if not caller.connection.has_failed_before(error):
            raise
    return False
