"""Applies a copied database's log or journal, and checks the result for damage.

Only this module connects to SQLite, and never to a live file.  The application can have a newer
SQLite, or extensions, so the schema may be unusable here.
"""

import os
import sqlite3
import time
from bisect import bisect_left
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import closing, suppress
from typing import Literal, NamedTuple

from uring.client.ring_files.backups.child_process.scratch import HEARTBEAT_SECONDS, Heartbeat

STEP_SECONDS = 300.0
"""How long SQLite may take to recover or check a copy, plus a second for each megabyte."""
_PAGE_FAULTS = b"*** in database main ***"
"""The prefix with which SQLite's ``quick_check`` reports damaged pages.

Its other reports are about values and virtual tables, and can be wrong: SQLite 3.40 finds NULL
values in some intact WITHOUT ROWID tables.
"""
_DETAIL_LENGTH = 80
_FAILURES = (sqlite3.Error, UnicodeDecodeError)  # an error's text can be invalid UTF-8


class Verdict(NamedTuple):
    state: Literal["intact", "unchecked", "damaged", "truncated", "no header"]
    detail: str = ""

    @property
    def is_good(self) -> bool:
        return self.state in ("intact", "unchecked")


_TRUNCATED = Verdict("truncated", "it is malformed, because it is shorter than its header says")


def recover(copy: str, heartbeat: Heartbeat) -> None:
    """Apply a copied database's log or journal to it.  Raises OSError or sqlite3.Error."""
    _run(_recover, copy, heartbeat)
    with suppress(FileNotFoundError):
        if os.path.getsize(f"{copy}-wal"):
            raise OSError("SQLite cannot apply its log")


def check(copy: str, heartbeat: Heartbeat) -> Verdict:
    """Run SQLite's ``quick_check`` on a database's copy.  Raises OSError or sqlite3.Error."""
    return check_outline(copy, heartbeat) or _run(_check_pages, copy, heartbeat)


def check_outline(copy: str, heartbeat: Heartbeat) -> Verdict | None:
    """Check only a database's header, size and schema.  Return None if they are intact."""
    return _run(lambda db: _check_size(db, copy) or _check_schema_table(db), copy, heartbeat)


def _recover(db: sqlite3.Connection) -> None:
    try:
        db.execute("PRAGMA schema_version")  # rolls a journal back
    except sqlite3.Error as error:
        if _code_of(error) not in (sqlite3.SQLITE_NOTADB, sqlite3.SQLITE_CORRUPT):
            raise
        return  # the check reports it
    # Closing applies the log too, but it would sync the file, and on macOS, leave the log.
    db.execute("PRAGMA writable_schema = ON")
    with suppress(*_FAILURES):
        db.execute("PRAGMA synchronous = OFF")
        db.execute("PRAGMA wal_checkpoint(TRUNCATE)")


def _check_size(db: sqlite3.Connection, copy: str) -> Verdict | None:
    try:
        db.execute("PRAGMA schema_version")  # with writable_schema, it would accept missing pages
    except sqlite3.Error as error:
        if _code_of(error) == sqlite3.SQLITE_NOTADB:
            return Verdict("no header", "it has lost its header")
        if _code_of(error) == sqlite3.SQLITE_CORRUPT:
            return _TRUNCATED
        raise
    db.execute("PRAGMA writable_schema = ON")
    with suppress(*_FAILURES):
        (pages,) = db.execute("PRAGMA page_count").fetchone()
        (page_size,) = db.execute("PRAGMA page_size").fetchone()
        if os.path.getsize(copy) < pages * page_size:  # SQLite accepts a partial last page
            return _TRUNCATED
    return None


def _check_schema_table(db: sqlite3.Connection) -> Verdict | None:
    """Return None if a database's schema table is readable, or else what is wrong with it."""
    # Do not parse the schema: one from a newer SQLite would give the same error as a damaged one.
    try:
        db.execute("SELECT sum(length(sql)) FROM sqlite_master")
    except _FAILURES as error:
        return _verdict_of(error)
    return None


def _check_pages(db: sqlite3.Connection) -> Verdict:
    db.execute("PRAGMA ignore_check_constraints = ON")  # they can call the application's functions
    try:
        db.execute("EXPLAIN PRAGMA quick_check(1)").close()  # parses the schema, and reads no table
    except _FAILURES:
        return Verdict("unchecked")
    try:
        (report,) = db.execute("PRAGMA quick_check(1)").fetchone()
    except _FAILURES as error:
        return _verdict_of(error)
    if not report.startswith(_PAGE_FAULTS):
        return Verdict("intact")
    detail = report.removeprefix(_PAGE_FAULTS).decode(errors="replace")
    return Verdict("damaged", " ".join(detail.split())[:_DETAIL_LENGTH])


def _verdict_of(error: Exception) -> Verdict:
    if _code_of(error) == sqlite3.SQLITE_CORRUPT:
        return Verdict("damaged", "SQLite finds it malformed")
    return Verdict("unchecked")


def _code_of(error: Exception) -> int:
    return getattr(error, "sqlite_errorcode", 0)


def _run[T](step: Callable[[sqlite3.Connection], T], copy: str, heartbeat: Heartbeat) -> T:
    """Run ``step`` on a database's copy in a thread, so that this one can send heartbeats."""
    deadline = time.monotonic() + STEP_SECONDS + os.path.getsize(copy) / 10**6
    db = sqlite3.connect(copy, isolation_level=None, check_same_thread=False)
    db.text_factory = bytes
    with closing(db), ThreadPoolExecutor(1) as executor:
        future = executor.submit(step, db)
        while wait([future], HEARTBEAT_SECONDS).not_done:
            if time.monotonic() < deadline:
                heartbeat()
            else:
                db.interrupt()  # if that does not help, the worker misses the heartbeats
        return future.result()


# -- the write-ahead log ---------------------------------------------------------------------------
#
# This reads only the frames' headers, and SQLite decides which frames are valid.  The offsets are
# from SQLite's document "Database File Format".

HEADER_BYTES = 32
_PAGE_SIZE = slice(8, 12)
_SALTS = slice(16, 24)
_FIRST_SALT = slice(16, 20)
_RESTARTS_MAX = 10_000
_FRAME_HEADER_BYTES = 24
_FRAME_PAGE_NUMBER = slice(0, 4)
_FRAME_COMMIT_MARK = slice(4, 8)
_FRAME_SALTS = slice(8, 16)


class Changes(NamedTuple):
    ranges: set[tuple[int, int]]
    """The byte range in the database of each page that the log's frames contain."""
    end: int
    """The offset in a write-ahead log just after its last commit, or after its header if none."""


def is_restart(earlier: bytes, later: bytes) -> bool:
    """Return whether two headers are of one write-ahead log, which SQLite rewound in between."""
    # Each rewind adds one to the header's first salt, whereas a new log gets a random one.
    restarts = int.from_bytes(later[_FIRST_SALT]) - int.from_bytes(earlier[_FIRST_SALT])
    return bool(earlier) and 0 < restarts < _RESTARTS_MAX


def used_size(descriptor: int, header: bytes) -> int:
    """Return how many bytes of a write-ahead log are current.  SQLite reuses the file."""
    size = os.fstat(descriptor).st_size

    def is_unused(frame: int) -> bool:
        return os.pread(descriptor, _FRAME_HEADER_BYTES, frame)[_FRAME_SALTS] != header[_SALTS]

    frames = range(HEADER_BYTES, size, _FRAME_HEADER_BYTES + int.from_bytes(header[_PAGE_SIZE]))
    # The search ends at an unused frame, and every committed one precedes all of those.
    return min(size, frames.start + frames.step * bisect_left(frames, True, key=is_unused))


def read_changes(log: str, start: int) -> Changes:
    """Return the database pages that a write-ahead log changes from the offset ``start`` on."""
    ranges = set()
    end = max(start, HEADER_BYTES)
    with open(log, "rb", buffering=0) as file:
        page_bytes = int.from_bytes(file.read(HEADER_BYTES)[_PAGE_SIZE])
        frame_bytes = _FRAME_HEADER_BYTES + page_bytes
        last = os.fstat(file.fileno()).st_size - frame_bytes
        for frame in range(end, last + 1, frame_bytes):
            header = os.pread(file.fileno(), _FRAME_HEADER_BYTES, frame)
            page_end = int.from_bytes(header[_FRAME_PAGE_NUMBER]) * page_bytes
            ranges.add((page_end - page_bytes, page_end))
            if any(header[_FRAME_COMMIT_MARK]):
                end = frame + frame_bytes
    return Changes(ranges, end)
