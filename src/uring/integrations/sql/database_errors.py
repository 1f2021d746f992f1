"""Recognizes database errors that are temporary, as opposed to errors in the caller's code."""

import re

_CONFLICTS = ("40001", "40P01")
"""PostgreSQL's codes for a serialization failure and a deadlock."""
_READ_ONLY = "25006"
_DISCONNECTS = ("08", "57P0", "25P03", "25P04")
"""PostgreSQL's code prefixes for a broken connection, and for one that the server has closed."""
_OUTAGES = (
    *("53", _READ_ONLY),
    *("SQLITE_BUSY", "SQLITE_CANTOPEN", "SQLITE_FULL", "SQLITE_IOERR", "SQLITE_READONLY"),
)
"""Error code prefixes for a database that is full, read-only or locked."""
_CONNECTION_ERRORS = ("OperationalError", "InterfaceError")
_WRONG_SETTINGS = re.compile(
    r"authentication failed|no password supplied|pg_hba\.conf|no such (database|user)"
    r'|(database|role) ".*" (does not exist|is not permitted to log in)'
    r"|permission denied for database|certificate verify failed"
)
"""PostgreSQL's and PgBouncer's messages for a refused login, for which psycopg gives no code."""


def driver_codes(error: BaseException | None) -> list[str]:
    """Return any psycopg, asyncpg or sqlite3 error codes found in ``error`` and its causes."""
    codes = []
    while error is not None:
        codes += [getattr(error, name, None) for name in ("sqlstate", "pgcode", "sqlite_errorname")]
        error = error.__cause__
    return [code for code in codes if code]


def is_conflict(error: BaseException) -> bool:
    """Return whether ``error`` is a deadlock or a serialization failure."""
    return any(code in _CONFLICTS for code in driver_codes(error))


def is_read_only(error: BaseException) -> bool:
    """Return whether PostgreSQL has refused a write, as a demoted primary does."""
    return _READ_ONLY in driver_codes(error)


def is_disconnect(error: BaseException) -> bool:
    """Return whether a connection was lost, or the server could not be reached."""
    if _WRONG_SETTINGS.search(str(error)):
        return False
    if codes := driver_codes(error):
        return codes[0].startswith(_DISCONNECTS)
    # Connection errors have no error code, because they do not come from the server.
    return isinstance(error, OSError) or type(error).__name__ in _CONNECTION_ERRORS


def is_outage(error: BaseException) -> bool:
    """Return whether the same statement may succeed once the database has recovered."""
    return is_disconnect(error) or "".join(driver_codes(error)[:1]).startswith(_OUTAGES)
