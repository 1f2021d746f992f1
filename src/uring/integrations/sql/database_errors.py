"""Recognizes database errors that are temporary, as opposed to errors in the caller's code."""

from __future__ import annotations

from uring.integrations.sql.backend import driver_codes

_CONFLICTS = ("40001", "40P01")
"""PostgreSQL's codes for a serialization failure and a deadlock."""
_OUTAGES = (
    *("08", "53", "57P0", "25006"),
    *("SQLITE_BUSY", "SQLITE_CANTOPEN", "SQLITE_FULL", "SQLITE_IOERR", "SQLITE_READONLY"),
)
"""Error code prefixes for a database that is down, full, shutting down, read-only or locked."""
_CONNECTION_ERRORS = ("OperationalError", "InterfaceError")


def is_conflict(error: BaseException) -> bool:
    """Return whether ``error`` is a deadlock or a serialization failure."""
    return any(code in _CONFLICTS for code in driver_codes(error))


def is_outage(error: BaseException) -> bool:
    """Return whether the same statement may succeed once the database has recovered."""
    if codes := driver_codes(error):
        return codes[0].startswith(_OUTAGES)
    # Connection errors have no error code, because they do not come from the server.
    return isinstance(error, OSError) or type(error).__name__ in _CONNECTION_ERRORS
