"""The database's half of the pairs: one row of the fence table for each set."""

from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import contextmanager
from typing import NamedTuple

from attrs import frozen
from msgspec.structs import replace

from uring.core.recipes.stored_json import Stored
from uring.integrations.sql.backend import (
    DURABLE,
    Backend,
    Connection,
    digest_of,
    quoted,
    sql_list,
    unquoted,
)
from uring.integrations.sql.fence_table import READ_AT_ONCE, day_literal
from uring.integrations.sql.row_locks import atomic_with_row
from uring.integrations.sql.table_access import Access, table_access
from uring.utils.batching import slices

PAIR = "pair"
"""The ``kind`` of the rows.  Every release's cleanup deletes only the kinds that it knows."""
BUSY_SECONDS = 1.0


class Unusable(Exception):
    """The table is not writable.  Its rows then prove nothing, because a replica may lag."""

    def __init__(self, access: Access) -> None:
        super().__init__(access.value)
        self.access = access


class Label(Stored, frozen=True):
    """The content of a row's ``key`` column.  Times are in milliseconds since the Unix epoch."""

    set: str
    prefix: str
    id: str
    began: int
    time: int
    """When the row's count was reached."""
    alias: str | None = None
    """The alias through which the row was last written.  A copy has the alias of its original."""


class CounterRow(NamedTuple):
    label: Label
    number: int
    stored_label: str


@frozen
class CounterRows:
    backend: Backend

    def read(self, names: Collection[str] | None = None) -> dict[str, CounterRow]:
        """Return the rows of these sets, or of all, by name.  Raises Unusable."""
        with self._connect() as connection:
            select = f"SELECT \"key\", token FROM {connection.fence_table} WHERE kind = '{PAIR}'"
            found = connection.execute(select) if names is None else []
            for batch in slices(list(names or ()), READ_AT_ONCE):
                listed, digests = sql_list("digest", map(_digest, batch))
                found += connection.execute(f"{select} AND digest IN {listed}", **digests)
        return {
            unquoted(label.set): CounterRow(label, number, text)
            for text, number in found
            if (label := Label.decode(text))
        }

    def create(self, names: Collection[str]) -> None:
        """Start a pair for each of these sets, unless another process is faster."""
        backend = self.backend
        now = self._now()

        def insert(connection: Connection) -> None:
            for name in sorted(names):
                pair_id = backend.context.runtime.random_bytes(8).hex()
                label = Label(quoted(name), backend.prefix, pair_id, now, now, backend.alias)
                connection.execute(
                    f'INSERT INTO {connection.fence_table} (kind, "key", digest, run, token, used) '
                    f"VALUES ('{PAIR}', :label, :digest, '', 0, {day_literal(backend)}) "
                    "ON CONFLICT (digest, run) DO NOTHING",
                    label=label.encode(),
                    digest=_digest(name),
                )

        self._commit(insert)

    def raise_to(self, wanted: Mapping[str, tuple[CounterRow, int]]) -> dict[str, CounterRow]:
        """Give each row a new count if it is unchanged, and return the rows that got one."""
        raised = {}

        def update(connection: Connection) -> None:
            # A common order keeps processes from deadlocking.
            for name in sorted(wanted):
                row, number = wanted[name]
                time = row.label.time if number == row.number else self._now()
                label = replace(row.label, time=time, alias=self.backend.alias)
                if connection.update(
                    f'UPDATE {connection.fence_table} SET token = :number, "key" = :label, '
                    f"used = {day_literal(self.backend)} "
                    "WHERE digest = :digest AND run = '' AND token = :old AND \"key\" = :old_label",
                    number=number,
                    label=label.encode(),
                    digest=_digest(name),
                    old=row.number,
                    old_label=row.stored_label,
                ):
                    raised[name] = CounterRow(label, number, label.encode())

        if wanted:
            self._commit(update)
        return raised

    def adopt(self, rows: Mapping[str, CounterRow]) -> None:
        """Store this database's alias in the rows that lack it, and keep their counts."""
        alias = self.backend.alias
        others = {name: row for name, row in rows.items() if row.label.alias != alias}
        self.raise_to({name: (row, row.number) for name, row in others.items()})

    def _commit(self, write: Callable[[Connection], None]) -> None:
        with (
            self.backend.connect() as connection,
            atomic_with_row(self.backend, connection, BUSY_SECONDS, lambda: write(connection)),
        ):
            connection.execute(f"SELECT {DURABLE[connection.vendor]}")

    @contextmanager
    def _connect(self) -> Iterator[Connection]:
        with self.backend.connect() as connection:
            access = table_access(connection, connection.fence_table)
            if access is Access.WRITABLE:
                yield connection
                return
            if access is Access.READ_ONLY:
                connection.discard()  # after a failover, only a new one reaches the primary
        raise Unusable(access)

    def _now(self) -> int:
        return int(self.backend.context.runtime.wall_time() * 1000)


def _digest(name: str) -> str:
    return digest_of(f"{PAIR} {name}")
