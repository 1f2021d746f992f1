"""Determines which database and outbox table a connection uses, and whether it can write there.

In an application with one PostgreSQL schema per tenant, the name ``uring_outbox`` can resolve to a
different table in each request.  Background relays read only the table that their own connections
see (the *shared* table), so all rows must be written to that table.
"""

import socket
from contextvars import Context
from enum import Enum
from typing import NamedTuple

from uring.integrations.sql.backend import Backend, Connection
from uring.integrations.sql.database_errors import driver_codes

IDENTITY = {
    "postgresql": "EXTRACT(EPOCH FROM pg_postmaster_start_time()) || ' ' || current_database()",
    "sqlite": "(SELECT file FROM pragma_database_list WHERE name = 'main')",
}
"""For each vendor, an SQL expression that identifies the database.  See :func:`as_identity`."""
_shared_tables: dict[Backend, str] = {}
"""For each database with several outbox tables, the qualified name of the one that relays read."""


class Access(Enum):
    """A connection's level of access to a table.  The values appear in messages."""

    MISSING = "its table does not exist"
    FORBIDDEN = "the database user may not write to its table"
    READ_ONLY = "the database is read-only"
    WRITABLE = "its table is writable"


class _Found(NamedTuple):
    access: Access
    has_namesakes: bool = False
    """Whether other schemas have a table of the same name."""
    name: str = ""
    """The table's name, qualified by its schema if the database has schemas."""


def table_access(connection: Connection, table: str) -> Access:
    """Return ``connection``'s access to ``table``, without aborting its transaction."""
    return _find(connection, table).access


def has_table(connection: Connection, table: str) -> bool:
    return table_access(connection, table) is Access.WRITABLE


def pin_outbox(connection: Connection) -> bool:
    """Keep using this outbox table if the search path changes; return whether it is writable."""
    found = _find(connection, connection.outbox_table)
    connection.outbox_table = found.name or connection.outbox_table
    return found.access is Access.WRITABLE


def qualified_name(oid: str) -> str:
    """Return an SQL expression for the full name of the PostgreSQL table with the ID ``oid``."""
    return (
        "(SELECT CAST(CAST(relnamespace AS regnamespace) AS TEXT) || '.' || relname "
        f"FROM pg_class WHERE oid = {oid})"
    )


def use_shared_table(backend: Backend, connection: Connection) -> None:
    """Make ``connection`` use the relays' outbox table, if its qualified name is already known."""
    connection.outbox_table = _shared_tables.get(backend, connection.outbox_table)


def outbox_access(backend: Backend, connection: Connection | None = None) -> Access:
    """Point ``connection`` at the outbox table that relays read, and return its access level."""
    found = _find_outbox(backend, connection)
    if found.has_namesakes and backend not in _shared_tables:
        # Resolve the table name as a background relay would: on another connection, and without the
        # request's context variables, which may select a tenant.
        backend.wait(backend.in_background(lambda: Context().run(_look_as_relay, backend)))
        if backend not in _shared_tables:
            return Access.MISSING
        found = _find_outbox(backend, connection)
    return found.access


def database_identity(connection: Connection) -> tuple[str, ...]:
    """Return a unique ID for the database.  The ID changes when PostgreSQL restarts."""
    [(value,)] = connection.execute(f"SELECT {IDENTITY[connection.vendor]}")
    return as_identity(connection, value)


def as_identity(connection: Connection, value: str) -> tuple[str, ...]:
    return (socket.gethostname(), value) if connection.vendor == "sqlite" else (value,)


def _find_outbox(backend: Backend, connection: Connection | None) -> _Found:
    if connection is None:
        with backend.connect() as own:
            return _find_outbox(backend, own)
    use_shared_table(backend, connection)
    return _find(connection, connection.outbox_table)


def _find(connection: Connection, table: str) -> _Found:
    if connection.vendor == "sqlite":
        try:
            connection.execute(f"SELECT 1 FROM {table} LIMIT 0")
        except Exception as error:
            # For this query, SQLITE_ERROR can only mean that the table does not exist.
            if "SQLITE_ERROR" not in driver_codes(error):
                raise
            return _Found(Access.MISSING)
        return _Found(Access.WRITABLE)
    [(may_insert, read_only, has_namesakes, name)] = connection.execute(
        "SELECT has_table_privilege(to_regclass(:name), 'INSERT'), "
        "current_setting('transaction_read_only'), EXISTS (SELECT 1 FROM pg_class "
        "WHERE relname = :bare AND oid IS DISTINCT FROM to_regclass(:name)), "
        + qualified_name("to_regclass(:name)"),
        name=table,
        bare=table.rpartition(".")[2],
    )
    if may_insert is None:
        return _Found(Access.MISSING, has_namesakes)
    if not may_insert:
        return _Found(Access.FORBIDDEN, has_namesakes, name)
    return _Found(Access.WRITABLE if read_only == "off" else Access.READ_ONLY, has_namesakes, name)


def _look_as_relay(backend: Backend) -> None:
    try:
        with backend.connect() as connection:
            name = _find(connection, connection.outbox_table).name
    finally:
        backend.release_connection(close=True)
    if name:
        _shared_tables[backend] = name
