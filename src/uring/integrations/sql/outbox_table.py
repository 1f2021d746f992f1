"""The SQL for the outbox table, which holds one row for each timer that has a pending change.

A row's key is its *digest*, a hash of the timer's set and name.  A later change to the same timer
is merged into the existing row, so the row lock keeps a timer's changes in commit order.  Before a
relay sends a row to the cluster, it *reserves* the row by setting ``claimed_until``.

All times are in milliseconds.  ``created`` and ``claimed_until`` use the database's clock.
``called`` and ``committed`` use the clock of the process that made the change.
"""

import math
from collections.abc import Collection, Iterator
from contextlib import contextmanager, nullcontext
from typing import Any, NamedTuple

from attrs import frozen

from uring.core.recipes.jobs.timer_changes import TimerChange
from uring.integrations.sql.backend import (
    DURABLE,
    Backend,
    Connection,
    digest_of,
    quoted,
    sql_list,
    unquoted,
)
from uring.integrations.sql.change_series import Series
from uring.integrations.sql.database_errors import driver_codes
from uring.integrations.sql.item_backend import item_set_name
from uring.integrations.sql.row_locks import busy_timeout
from uring.integrations.sql.table_access import (
    IDENTITY,
    Access,
    as_identity,
    database_identity,
    has_table,
    outbox_access,
    use_shared_table,
)
from uring.utils.batching import slices

BATCH_ROWS = 500
RESERVATION_SECONDS = 3
"""How long other relays skip a row after one relay has reserved it.

A reservation only avoids duplicate work.  ``outbox_guards.py`` keeps the changes in order.
"""
GRACE_SECONDS = 1
"""How long background relays skip a new row, so that the committing process can relay it first."""
PLACEHOLDER = "placeholder-"
"""The start of the ``change_id`` of a row that is no change; see ``outbox_placeholders.py``."""
_INSERTED_ROWS = 100
_NOW = {
    "postgresql": "CAST(EXTRACT(EPOCH FROM statement_timestamp()) * 1000 AS BIGINT)",
    "sqlite": "CAST((julianday('now') - 2440587.5) * 86400000 AS INTEGER)",
}
# With IN, PostgreSQL can run the subquery again for each row.  It does so if its statistics say
# that the table is empty, which they usually do.
_AMONG = {"postgresql": "= ANY (ARRAY(", "sqlite": "IN ("}
_UNLOCKED = {"postgresql": "FOR UPDATE SKIP LOCKED))", "sqlite": ")"}
_MERGED = ("change_id", "record", "replaces", "keep", "called", "committed")


class Backlog(NamedTuple):
    """The committed timer and item changes that have not reached the cluster yet.

    :ivar size: The number of pending changes.
    :ivar age: The age of the oldest pending change in seconds, or 0 if there are none.
    """

    size: int
    age: float


class Row(NamedTuple):
    digest: str
    change_id: str
    timers: str
    name: str
    record: str | None
    """The encoded timer, or None for a cancellation.  See :mod:`change_series`."""
    replaces: bool
    keep: int | None
    """The timer set's history retention, for relays that do not know the set's options."""
    called: int
    committed: int | None
    """The time at which the row's transaction committed, or None if that is not yet recorded.

    The timer's ``after`` delay starts at this time.  It is never updated once it is set, because
    ``run.id`` depends on it.
    """

    @property
    def set_name(self) -> str:
        return unquoted(self.timers)

    @property
    def title(self) -> str:
        if (items := item_set_name(self.set_name)) is not None:
            return f"a change of the item {unquoted(self.name)!r:.100} in {items!r}"
        return f"a change of the timer {unquoted(self.name)!r:.100} in {self.set_name!r}"

    @property
    def series(self) -> Series | None:
        """The row's changes, or None if this release cannot decode them."""
        replaces = bool(self.replaces)
        return Series.decode(self.change_id, self.record, replaces, self.called, self.committed)

    @property
    def series_id(self) -> str:
        """The ID of the row's series of changes.  Merging in a step changes only ``change_id``."""
        series = self.series
        return self.change_id if series is None else series.id

    def as_change(self, relayed: int = -1) -> TimerChange | None:
        """Combine the row's steps after step number ``relayed`` into one change.

        Returns None if there are no such steps, or if this release cannot decode the record.
        """
        series = self.series
        return None if series is None else series.as_change(unquoted(self.name), relayed)

    def with_series(self, series: Series) -> Row:
        return self._replace(
            record=series.encode(),
            replaces=series.replaces,
            called=series.main.called,
            committed=series.main.committed,
        )

    def followed_by(self, newer: Row) -> Row:
        """Return a merged row that has the same effect as applying this row and then ``newer``."""
        if self.change_id.startswith(PLACEHOLDER):
            return newer
        waiting = self.series
        added = newer.series
        if waiting is None or added is None:
            return newer if newer.replaces else self
        keep = self.keep if newer.keep is None else newer.keep
        return newer._replace(keep=keep).with_series(waiting.followed_by(added))


class Reservation(NamedTuple):
    """Identifies the version of an outbox row that a relay has reserved."""

    digest: str
    change_id: str
    timers: str


class Reserved(NamedTuple):
    """The result of :meth:`OutboxTable.reserve_and_read`."""

    rows: list[Row]
    others: list[Row]
    """The additional rows requested with ``others``, except those that were deleted or reserved."""
    identity: str | None
    """The outbox's ID (see :meth:`OutboxTable.identity`), or None if no row was reserved."""


def timer_digest(timers: str, name: str) -> str:
    return digest_of(f"{timers}/{name}")


def write_rows(backend: Backend, connection: Connection, rows: Collection[Row]) -> bool:
    """Write ``rows`` in the caller's transaction, or return False if the table is not writable."""
    # On SQLite, skip the access check, and catch the error for a missing table below instead.  The
    # check is a read, and once a SQLite transaction has read, its first write fails instead of
    # waiting for the write lock.
    if connection.vendor != "sqlite" and outbox_access(backend, connection) is not Access.WRITABLE:
        return False
    try:
        # Like an UPDATE, the write waits for any other transaction that has changed these timers.
        with connection.waiting_for_locks(math.inf):
            _write_rows(connection, backend.prefix, rows)
    except Exception as error:
        is_missing = "SQLITE_ERROR" in driver_codes(error)
        if not is_missing or has_table(connection, connection.outbox_table):
            raise
        return False
    return True


def _write_rows(connection: Connection, prefix: str, rows: Collection[Row]) -> None:
    # Sort the rows, so that all transactions lock them in the same order and do not deadlock.
    for batch in slices(sorted(rows), _INSERTED_ROWS):
        new = {row.digest: row for row in batch}
        # Inside a transaction, the existing rows stay locked, so this loop runs once.  In
        # autocommit mode, a row can change or be deleted before the merge, which is then
        # retried.
        while new:
            waiting = _insert_or_lock(connection, prefix, new.values())
            new = {
                row.digest: new[row.digest]
                for row in sorted(waiting)
                if not _merge(connection, prefix, row, new[row.digest])
            }


def _insert_or_lock(connection: Connection, prefix: str, rows: Collection[Row]) -> list[Row]:
    """Insert ``rows``.  If a timer already has a row, lock and return the existing row instead."""
    values = []
    parameters = {"prefix": prefix}
    for index, row in enumerate(rows):
        listed, own = sql_list(f"row{index}_", row)
        values.append(f"{listed.removesuffix(')')}, :prefix, {_NOW[connection.vendor]}, 0)")
        parameters |= own
    columns = ", ".join(Row._fields)
    found = connection.execute(
        f"INSERT INTO {connection.outbox_table} ({columns}, prefix, created, claimed_until) "
        f"VALUES {', '.join(values)} ON CONFLICT (digest) DO UPDATE SET claimed_until = 0 "
        f"RETURNING {columns}, {DURABLE[connection.vendor]}",
        **parameters,
    )
    inserted = {row.change_id for row in rows}
    returned = [Row._make(each[:-1]) for each in found]
    return [row for row in returned if row.change_id not in inserted]


def _merge(connection: Connection, prefix: str, waiting: Row, newer: Row) -> bool:
    """Merge ``newer`` into the existing row ``waiting``.  Return False if that row has changed."""
    merged = waiting.followed_by(newer)
    # ``called`` (writer's clock) and ``created`` (database's clock) must record the same moment, so
    # update them together.  The sweeper uses the offset between them to fill in a missing commit
    # time.
    created = "created" if merged.called == waiting.called else _NOW[connection.vendor]
    assignments = ", ".join(f"{each} = :{each}" for each in _MERGED)
    count = connection.update(
        f"UPDATE {connection.outbox_table} SET {assignments}, prefix = :prefix, "
        f"created = {created} WHERE digest = :digest AND change_id = :previous",
        prefix=prefix,
        digest=waiting.digest,
        previous=waiting.change_id,
        **{each: getattr(merged, each) for each in _MERGED},
    )
    return count > 0


def read_rows(connection: Connection, prefix: str, digests: Collection[str]) -> list[Row]:
    listed, parameters = sql_list("digest", digests)
    found = connection.execute(
        f"SELECT {', '.join(Row._fields)} FROM {connection.outbox_table} "
        f"WHERE prefix = :prefix AND digest IN {listed}",
        prefix=prefix,
        **parameters,
    )
    return [Row(*each) for each in found]


def read_names(connection: Connection, prefix: str, timers: str) -> dict[str, str]:
    """Return the names of the timers in the set ``timers`` that have a row, keyed by digest."""
    found = connection.execute(
        f"SELECT digest, name FROM {connection.outbox_table} "
        "WHERE prefix = :prefix AND timers = :timers",
        prefix=prefix,
        timers=quoted(timers),
    )
    return {digest: unquoted(name) for digest, name in found}


def _reserving(committed: str) -> str:
    return (
        f"UPDATE {{table}} SET committed = COALESCE(committed, {committed}), "
        f"claimed_until = {{now}} + {RESERVATION_SECONDS * 1000}"
    )


def on_unlocked_rows(statement: str, condition: str, returned: str) -> str:
    return (
        f"{statement} WHERE digest {{among}} SELECT digest FROM {{table}} WHERE prefix = :prefix "
        f"AND {condition} {{unlocked}} RETURNING {returned}"
    )


def as_sql(connection: Connection, template: str) -> str:
    """Fill in the table's name, and the parts in which the databases differ."""
    vendor = connection.vendor
    return template.format(
        table=connection.outbox_table,
        now=_NOW[vendor],
        among=_AMONG[vendor],
        unlocked=_UNLOCKED[vendor],
        identity=IDENTITY[vendor],
        durable=DURABLE[vendor],
    )


@frozen
class OutboxTable:
    """The queries that relays run.  Each query is its own transaction, and skips locked rows.

    The queries ignore rows whose ``prefix`` column differs from the backend's prefix, because such
    rows were copied from another environment's database.
    """

    backend: Backend
    busy_seconds: float
    """How long to wait for SQLite's write lock before raising RowBusy."""

    def access(self) -> Access:
        return outbox_access(self.backend)

    def identity(self) -> str:
        """Return a short ID for this outbox, derived from its database, table name and prefix."""
        with self._connect() as connection:
            return self._identity(connection, database_identity(connection))

    def _identity(self, connection: Connection, database: tuple[str, ...]) -> str:
        return digest_of(repr((*database, connection.outbox_table, self.backend.prefix)))[:12]

    def discard_read_only_connection(self) -> None:
        """Close the connection if it cannot write to the outbox table.

        After a database failover, an old connection may point to a read-only replica, and only a
        new connection reaches the new primary.
        """
        with self._connect() as connection:
            if not has_table(connection, connection.outbox_table):
                connection.discard()

    def read(self, digests: Collection[str]) -> list[Row]:
        with self._connect() as connection:
            batches = slices(list(digests), BATCH_ROWS)
            return [row for it in batches for row in read_rows(connection, self.backend.prefix, it)]

    def oldest(self, seconds: int) -> Row | None:
        """Return the oldest row if it has been waiting for at least ``seconds``."""
        is_own, sets = self._own_sets()
        found = self._execute(
            f"SELECT {', '.join(Row._fields)} FROM {{table}} WHERE prefix = :prefix AND {is_own} "
            f"AND created <= {{now}} - {seconds * 1000} ORDER BY created, digest LIMIT 1",
            **sets,
        )
        return Row._make(found[0]) if found else None

    def time(self) -> int:
        """Return the time on the database's clock."""
        return int(self._execute("SELECT {now}")[0][0])

    def count_created_before(self, time: int) -> int:
        is_own, sets = self._own_sets()
        [(count,)] = self._execute(
            f"SELECT COUNT(*) FROM {{table}} WHERE prefix = :prefix AND {is_own} "
            "AND created <= :time",
            time=time,
            **sets,
        )
        return int(count)

    def digests(self) -> list[str]:
        return [
            row[0] for row in self._execute("SELECT digest FROM {table} WHERE prefix = :prefix")
        ]

    def names(self, timers: str) -> dict[str, str]:
        with self._connect() as connection:
            return read_names(connection, self.backend.prefix, timers)

    def backlog(self) -> Backlog:
        if self.access() is Access.MISSING:
            return Backlog(0, 0.0)
        [(size, age)] = self._execute(
            "SELECT COUNT(*), {now} - MIN(created) FROM {table} WHERE prefix = :prefix"
        )
        return Backlog(size, max(0, age or 0) / 1000)

    def reserve(
        self, digests: Collection[str], now: int, *, force: bool = False
    ) -> list[Reservation]:
        """Reserve the rows with these ``digests``, and set any missing commit time to ``now``.

        Rows that another relay has reserved are skipped unless ``force`` is True.
        """
        listed, parameters = sql_list("digest", digests)
        condition = f"digest IN {listed}" + ("" if force else " AND claimed_until <= {now}")
        return self._write(_reserving(":now"), condition, now=now, **parameters)

    def reserve_and_read(
        self, digests: Collection[str], now: int, others: Collection[str]
    ) -> Reserved:
        """Like :meth:`reserve`, but return whole rows, and also read the rows listed in ``others``.

        The other rows have usually been deleted already.  To save a query, the reserving statement
        counts them, and they are read only if any still exist.
        """
        listed, parameters = sql_list("digest", digests)
        named, more = sql_list("other", others)
        count = f"(SELECT COUNT(*) FROM {{table}} WHERE prefix = :prefix AND digest IN {named})"
        statement = on_unlocked_rows(
            _reserving(":now"),
            f"digest IN {listed} AND claimed_until <= {{now}}",
            f"{count}, {{identity}}, {', '.join(Row._fields)}",
        )
        with self._connect() as connection:
            found = self._execute_on(connection, statement, now=now, **parameters, **more)
        if not found:
            return Reserved([], [], None)
        rows = [Row._make(each[2:]) for each in found]
        existing, database, *_ = found[0]
        unread = {*others} - {row.digest for row in rows}
        is_complete = existing == len(others) - len(unread)
        identity = self._identity(connection, as_identity(connection, database))
        return Reserved(rows, [] if is_complete else self.read(sorted(unread)), identity)

    def set_commit_time(self, digests: Collection[str], time: int) -> None:
        """Set the rows' missing commit times to ``time``, except in rows changed after ``time``."""
        listed, parameters = sql_list("digest", digests)
        condition = f"digest IN {listed} AND committed IS NULL AND called <= :time"
        self._write("UPDATE {table} SET committed = :time", condition, time=time, **parameters)

    def reserve_leftovers(self) -> list[Reservation]:
        is_own, sets = self._own_sets()
        condition = f"claimed_until <= {{now}} AND created <= {{now}} - {GRACE_SECONDS * 1000}"
        condition += f" AND {is_own}"
        # Check with a read first, so that an idle worker does not take SQLite's write lock.
        if not self._execute(
            f"SELECT 1 FROM {{table}} WHERE prefix = :prefix AND {condition} LIMIT 1", **sets
        ):
            return []
        # Shuffle the rows by ordering on the random change_id.  In insertion (digest) order,
        # adjacent rows share a guard key, and a cluster transaction can apply only one row per
        # guard key.
        condition += f" ORDER BY claimed_until, change_id LIMIT {BATCH_ROWS}"
        # If a row has no commit time, use the current time on its writer's clock, which may differ
        # from the database's clock.  That time is ``called`` plus the row's age.
        return self._write(_reserving("called + {now} - created"), condition, **sets)

    def delete(self, rows: Collection[Row]) -> list[str]:
        """Delete ``rows``, except locked or changed ones, and return the deleted digests."""
        digests, parameters = sql_list("digest", [row.digest for row in rows])
        changes, more = sql_list("change", [row.change_id for row in rows])
        condition = f"digest IN {digests} AND change_id IN {changes}"
        # The row's receipt is dropped after this.  If a crash brought the row back, it would be
        # applied again.
        template = on_unlocked_rows("DELETE FROM {table}", condition, "digest, {durable}")
        return [digest for digest, _ in self._execute(template, **parameters, **more)]

    def _own_sets(self) -> tuple[str, dict[str, Any]]:
        """Return a condition that excludes the rows of other programs, and its parameters."""
        sets = self.backend.relayed_sets
        if sets is None:
            return "TRUE", {}
        listed, parameters = sql_list("set", map(quoted, sets))
        return f"timers IN {listed}", parameters

    def _write(self, statement: str, condition: str, **parameters: object) -> list[Reservation]:
        template = on_unlocked_rows(statement, condition, "digest, change_id, timers")
        found = self._execute(template, **parameters)
        return [
            Reservation(digest, change_id, unquoted(timers)) for digest, change_id, timers in found
        ]

    @contextmanager
    def _connect(self) -> Iterator[Connection]:
        with self.backend.connect() as connection:
            use_shared_table(self.backend, connection)
            yield connection

    def _execute(self, template: str, **parameters: object) -> list[Any]:
        with self._connect() as connection:
            return self._execute_on(connection, template, **parameters)

    def _execute_on(self, connection: Connection, template: str, **parameters: object) -> list[Any]:
        vendor = connection.vendor
        statement = as_sql(connection, template)
        limit = busy_timeout(self.backend, connection, self.busy_seconds)
        with limit if vendor == "sqlite" else nullcontext():
            return connection.execute(statement, prefix=self.backend.prefix, **parameters)
