"""Two versions of SQLite behind one interface: Python's, and the newer one that apsw includes."""

import sqlite3
from contextlib import closing

import apsw

ERRORS = (sqlite3.Error, apsw.Error, UnicodeError)
"""A damaged database can put any bytes into a message."""


def connect_python(path, timeout=0):
    return closing(sqlite3.connect(path, timeout=timeout, isolation_level=None))


def connect_apsw(path, timeout=0):
    db = apsw.Connection(str(path))
    db.set_busy_timeout(int(timeout * 1000))
    return closing(db)


LIBRARIES = {
    f"Python's SQLite {sqlite3.sqlite_version}": connect_python,
    f"apsw's SQLite {apsw.sqlite_lib_version()}": connect_apsw,
}


def run(db, statement, *parameters):
    """Run a statement to its end, which releases its locks, and return its first value."""
    rows = db.execute(statement, parameters).fetchall()
    return rows[0][0] if rows else None
