"""Placeholder rows, which show whether a timer or item was changed through the outbox since then.

A placeholder occupies the timer's row under a prefix that no environment has, so relays ignore it.
Writers of all releases overwrite it with their change.
"""

from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from functools import partial
from typing import Self

from uring.errors import Unavailable
from uring.integrations.sql.backend import Connection, quoted
from uring.integrations.sql.outbox import Outbox
from uring.integrations.sql.outbox_table import (
    BATCH_ROWS,
    PLACEHOLDER,
    as_sql,
    on_unlocked_rows,
    read_rows,
    timer_digest,
)
from uring.integrations.sql.row_locks import RowBusy, atomic_with_row
from uring.integrations.sql.table_access import use_shared_table
from uring.utils.batching import slices

PREFIX = "/"
LOCK_SECONDS = 0.1
"""How long to wait for a locked row.  PostgreSQL looks for a deadlock only after a second, so the
program's transaction is never aborted because of a repair."""


def lock_seconds(connection: Connection) -> float:
    # SQLite has one lock for all rows, so it cannot deadlock, and is worth waiting for.
    return connection.context.timeout if connection.vendor == "sqlite" else LOCK_SECONDS


class Placeholders:
    """The placeholders of one repair of one set.  Leaving its ``with`` block deletes them."""

    def __init__(self, outbox: Outbox, set_name: str, repair_id: str) -> None:
        self._backend = outbox.backend
        self._set_name = set_name
        self._change_id = PLACEHOLDER + repair_id

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: object, *raised: object) -> None:
        # A placeholder that stays does no harm, so do not let its deletion hide another error.
        with suppress(Exception if kind else RowBusy):
            self._transaction(partial(self._delete, "change_id = :own", own=self._change_id))

    def delete_all(self) -> None:
        """Delete those of other repairs too.  If one is still running, it has to compare again."""
        with suppress(RowBusy):
            self._transaction(partial(self._delete, "TRUE"))

    def insert(self, names: Collection[str]) -> set[str]:
        """Give each name that has no row a placeholder, and return those whose row is locked."""
        locked: set[str] = set()
        batches = list(slices(list(names), BATCH_ROWS))
        while batches:
            batch = batches.pop()
            try:
                self._transaction(partial(self._insert, batch))
            except RowBusy:
                if len(batch) == 1:
                    locked.update(batch)
                else:
                    batches += slices(batch, (len(batch) + 1) // 2)
        return locked

    def remaining(self, names: Collection[str]) -> set[str]:
        """Return those of the names that still have this repair's placeholder."""
        by_digest = {timer_digest(self._set_name, name): name for name in names}
        with self._backend.connect() as connection:
            use_shared_table(self._backend, connection)
            rows = read_rows(connection, PREFIX, by_digest)
        return {by_digest[row.digest] for row in rows if row.change_id == self._change_id}

    def _insert(self, names: Sequence[str], connection: Connection) -> None:
        by_digest = {timer_digest(self._set_name, name): name for name in names}
        parameters = {f"digest{index}": digest for index, digest in enumerate(sorted(by_digest))}
        # A writer that overwrites the row keeps its name.
        parameters |= {f"{key}name": quoted(by_digest[it]) for key, it in parameters.items()}
        values = ", ".join(
            f"(:digest{index}, :digest{index}name, :own, :prefix, :timers, TRUE, 0, 0, 0)"
            for index in range(len(by_digest))
        )
        connection.execute(
            f"INSERT INTO {connection.outbox_table} (digest, name, change_id, prefix, timers, "
            f"replaces, called, created, claimed_until) VALUES {values} "
            "ON CONFLICT (digest) DO NOTHING",
            own=self._change_id,
            prefix=PREFIX,
            timers=quoted(self._set_name),
            **parameters,
        )

    def _delete(self, condition: str, connection: Connection, **parameters: object) -> None:
        statement = on_unlocked_rows(
            "DELETE FROM {table}", f"timers = :timers AND {condition}", "digest"
        )
        connection.execute(
            as_sql(connection, statement),
            prefix=PREFIX,
            timers=quoted(self._set_name),
            **parameters,
        )

    def _transaction[T](self, work: Callable[[Connection], T]) -> T:
        backend = self._backend
        with backend.connect() as connection:
            use_shared_table(backend, connection)
            seconds = lock_seconds(connection)
            try:
                with atomic_with_row(
                    backend, connection, seconds, partial(work, connection)
                ) as result:
                    return result
            except RowBusy:
                if connection.vendor == "sqlite":
                    raise Unavailable(f"another transaction has locked {backend.title}") from None
                raise
