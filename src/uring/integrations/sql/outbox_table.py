"""The SQL for the outbox table, which holds one row for each timer that has a pending change.

A later change overwrites the row, so the row lock keeps a timer's changes in commit order.  All
times are in milliseconds.  ``created`` and ``claimed_until`` use the database's clock.  ``called``
and ``committed`` use the clock of the process that made the change.
"""

from __future__ import annotations

from collections.abc import Collection
from contextlib import nullcontext
from typing import Any, NamedTuple

from attrs import frozen
from msgspec.structs import replace

from uring.batching import batched
from uring.client.jobs.timers.changes import TimerChange
from uring.integrations.sql.backend import (
    Backend,
    Connection,
    digest_of,
    driver_codes,
    sql_list,
    unquoted,
)
from uring.integrations.sql.row_locks import busy_timeout
from uring.recipes.due_times import TIME_MAX
from uring.recipes.timers import Record

BATCH_ROWS = 500
CLAIM_SECONDS = 3
"""How long other relays skip a row that one relay has claimed.  Claims only avoid duplicate work;
the fence keys are what keeps changes in order.
"""
GRACE_SECONDS = 1
"""How long background relays skip a new row, so that the committing process can relay it first."""
_INSERTED_ROWS = 100
_NOW = {
    "postgresql": "CAST(EXTRACT(EPOCH FROM statement_timestamp()) * 1000 AS BIGINT)",
    "sqlite": "CAST((julianday('now') - 2440587.5) * 86400000 AS INTEGER)",
}
_SKIP_LOCKED = {"postgresql": "FOR UPDATE SKIP LOCKED", "sqlite": ""}
_OVERWRITTEN = (
    "change_id",
    "record",
    "keep",
    "called",
    "committed",
    "prefix",
    "created",
    "claimed_until",
)


class Backlog(NamedTuple):
    """The committed timer changes that have not reached the cluster yet.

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
    """The encoded timer, or None for a cancellation."""
    replaces: bool
    keep: int | None
    """The timer set's ``keep`` option, stored so that a relay in another program can apply it."""
    called: int
    committed: int | None
    """The commit time, from which the timer's ``after`` delay is measured.  It is set only once,
    because ``run.id`` depends on it.
    """

    def as_change(self) -> TimerChange | None:
        """Return the row as a TimerChange, or None if this release cannot decode its record."""
        if self.record is None:
            return TimerChange(unquoted(self.name), None)
        if (record := Record.decode(self.record)) is None:
            return None
        due = min(record.due + max(0, (self.committed or 0) - self.called), TIME_MAX)
        record = replace(record, due=due, start=due)
        return TimerChange(unquoted(self.name), record, bool(self.replaces))


class Claim(NamedTuple):
    """Identifies the version of an outbox row that a relay has claimed."""

    digest: str
    change_id: str
    timers: str


def timer_digest(timers: str, name: str) -> str:
    return digest_of(f"{timers}/{name}")


def has_table(connection: Connection, table: str) -> bool:
    """Return whether ``connection`` can write to ``table``, without aborting its transaction."""
    if connection.vendor == "postgresql":
        [(can_write,)] = connection.execute(
            "SELECT has_table_privilege(to_regclass(:name), 'INSERT') "
            "AND current_setting('transaction_read_only') = 'off'",
            name=table,
        )
        return bool(can_write)
    try:
        connection.execute(f"SELECT 1 FROM {table} LIMIT 0")
    except Exception as error:
        if "SQLITE_ERROR" not in driver_codes(error):  # this statement has no other reason for it
            raise
        return False
    return True


def write_rows(connection: Connection, prefix: str, rows: Collection[Row]) -> bool:
    """Write ``rows`` in the caller's transaction, or return False if the table is missing."""
    table, is_sqlite = connection.outbox_table, connection.vendor == "sqlite"
    # SQLite is not asked first, because a transaction that has read cannot wait for a writer.
    if not is_sqlite and not has_table(connection, table):
        return False
    for batch in batched(sorted(rows), _INSERTED_ROWS):  # one order, against deadlocks
        values, parameters = [], {"prefix": prefix}
        for index, row in enumerate(batch):
            listed, own = sql_list(f"row{index}_", row)
            values.append(f"{listed.removesuffix(')')}, :prefix, {_NOW[connection.vendor]}, 0)")
            parameters |= own
        # With replace=False, a waiting set stays, and a waiting cancel becomes a plain set.
        statement = (
            f"INSERT INTO {table} AS waiting ({', '.join(Row._fields)}, prefix, created, "
            f"claimed_until) VALUES {', '.join(values)} ON CONFLICT (digest) DO UPDATE SET "
            f"replaces = TRUE, {', '.join(f'{each} = excluded.{each}' for each in _OVERWRITTEN)} "
            "WHERE excluded.replaces OR waiting.record IS NULL"
        )
        try:
            connection.execute(statement, **parameters)
        except Exception as error:
            if "SQLITE_ERROR" not in driver_codes(error) or has_table(connection, table):
                raise
            return False
    return True


def read_rows(connection: Connection, prefix: str, digests: Collection[str]) -> list[Row]:
    listed, parameters = sql_list("digest", digests)
    found = connection.execute(
        f"SELECT {', '.join(Row._fields)} FROM {connection.outbox_table} "
        f"WHERE prefix = :prefix AND digest IN {listed}",
        prefix=prefix,
        **parameters,
    )
    return [Row(*each) for each in found]


@frozen
class OutboxTable:
    """The queries that relays run.  Each query is its own transaction, and skips locked rows.

    Rows with a different prefix are ignored, because they were copied from another environment's
    database.
    """

    backend: Backend
    busy_seconds: float
    """How long to wait for SQLite's write lock before raising RowBusy."""

    def exists(self) -> bool:
        with self.backend.connect() as connection:
            return has_table(connection, connection.outbox_table)

    def read(self, digests: Collection[str]) -> list[Row]:
        with self.backend.connect() as connection:
            return read_rows(connection, self.backend.prefix, digests)

    def digests(self) -> list[str]:
        return [
            row[0] for row in self._execute("SELECT digest FROM {table} WHERE prefix = :prefix")
        ]

    def backlog(self) -> Backlog:
        [(size, age)] = self._execute(
            "SELECT COUNT(*), {now} - MIN(created) FROM {table} WHERE prefix = :prefix"
        )
        return Backlog(size, max(0, age or 0) / 1000)

    def claim(self, digests: Collection[str], now: int, *, force: bool = False) -> list[Claim]:
        """Claim the rows with these ``digests``, and set any missing commit time to ``now``.

        Rows that another relay has claimed are skipped unless ``force`` is True.
        """
        listed, parameters = sql_list("digest", digests)
        condition = f"digest IN {listed}" + ("" if force else " AND claimed_until <= {now}")
        return self._claim(condition, ":now", now=now, **parameters)

    def claim_leftovers(self) -> list[Claim]:
        condition = (
            f"claimed_until <= {{now}} AND created <= {{now}} - {GRACE_SECONDS * 1000} "
            f"ORDER BY claimed_until LIMIT {BATCH_ROWS}"
        )
        # An idle worker must not take SQLite's write lock.
        if not self._execute(f"SELECT 1 FROM {{table}} WHERE prefix = :prefix AND {condition}"):
            return []
        return self._claim(condition, "called + {now} - created")  # this clock may be wrong

    def delete(self, rows: Collection[Row]) -> int:
        """Delete ``rows``, skipping any that are locked or have changed, and return the count."""
        digests, parameters = sql_list("digest", [row.digest for row in rows])
        changes, more = sql_list("change", [row.change_id for row in rows])
        condition = f"digest IN {digests} AND change_id IN {changes}"
        return len(self._write("DELETE FROM {table}", condition, **parameters, **more))

    def _claim(self, condition: str, committed: str, **parameters: object) -> list[Claim]:
        update = (
            f"UPDATE {{table}} SET committed = COALESCE(committed, {committed}), "
            f"claimed_until = {{now}} + {CLAIM_SECONDS * 1000}"
        )
        return self._write(update, condition, **parameters)

    def _write(self, statement: str, condition: str, **parameters: object) -> list[Claim]:
        found = self._execute(
            f"{statement} WHERE digest IN (SELECT digest FROM {{table}} WHERE prefix = :prefix "
            f"AND {condition} {{skip_locked}}) RETURNING digest, change_id, timers",
            **parameters,
        )
        return [Claim(digest, change_id, unquoted(timers)) for digest, change_id, timers in found]

    def _execute(self, template: str, **parameters: object) -> list[Any]:
        with self.backend.connect() as connection:
            vendor = connection.vendor
            statement = template.format(
                table=connection.outbox_table, now=_NOW[vendor], skip_locked=_SKIP_LOCKED[vendor]
            )
            limit = busy_timeout(self.backend, connection, self.busy_seconds)
            with limit if vendor == "sqlite" else nullcontext():
                return connection.execute(statement, prefix=self.backend.prefix, **parameters)
