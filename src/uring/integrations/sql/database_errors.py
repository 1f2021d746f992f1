"""Tells the faults of a database from those of the code that uses it."""

from __future__ import annotations

from uring.integrations.sql.backend import driver_codes

_CONFLICTS = ("40001", "40P01")
"""PostgreSQL's codes for a serialization failure and a deadlock."""
_OUTAGES = (
    *("08", "53", "57P0", "25006"),
    *("SQLITE_BUSY", "SQLITE_CANTOPEN", "SQLITE_FULL", "SQLITE_IOERR", "SQLITE_READONLY"),
)
"""How the codes begin for a database that is away, full, shutting down, read-only or locked."""
_CONNECTION_ERRORS = ("OperationalError", "InterfaceError")


def is_conflict(error: BaseException) -> bool:
    """Return whether the database has aborted a transaction in favour of another one."""
    return any(code in _CONFLICTS for code in driver_codes(error))


def is_outage(error: BaseException) -> bool:
    """Return whether the same statement may succeed once the database has recovered."""
    if codes := driver_codes(error):
        return codes[0].startswith(_OUTAGES)
    # An error has no code if the server could not send one.
    return isinstance(error, OSError) or type(error).__name__ in _CONNECTION_ERRORS
