"""Copies a live SQLite database without connecting to it.

A connection would keep the application's last ``close()`` from folding the log into the file, and
renaming, copying or replacing that file would then lose commits.  So this copies the file and then
its log or journal, which gives what a crash could have left, and lets SQLite recover the copy.

A copy is valid only if, after each chunk:

- the file still has its name and its journal mode;
- the header of the log or journal is unchanged, so SQLite has not begun to overwrite it;
- the file is unchanged, or the same log still has its name, and so has every page that a checkpoint
  has written.

Without a log, no writer may have the exclusive lock when the attempt begins.  As in SQLite, a
journal is hot if it has a header, and nobody has the reserved lock.

The first attempt takes no lock.  Later ones take read locks, to help the database hold still:

- With WAL, from the second attempt on, a lock in the log's index defers checkpoints.
- Without WAL, from the fourth on, the database's shared lock makes writers wait.
- After two failed passes, the *last resort* takes the shared lock with WAL too.  Like a connection,
  it makes the last ``close()`` leave its log.

A write lock would fail programs that have no busy timeout, so none is ever taken.
"""

import errno
import fcntl
import os
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from functools import partial
from io import FileIO
from typing import NamedTuple

from uring.client.ring_files.backups.child_process.scratch import (
    Changed,
    Copy,
    Scratch,
    discarding_on_error,
    open_live,
)
from uring.client.ring_files.backups.child_process.sqlite_mirrors import Mirror
from uring.client.ring_files.backups.child_process.sqlite_recovery import recover, used_size
from uring.client.ring_files.folders.files import version_of, wait_for_next_tick

# -- SQLite's file locks ---------------------------------------------------------------------------
#
# They are tested and taken without a connection, and never for writing.  The offsets are from
# SQLite's documents "Database File Format" (the lock-byte page) and "WAL-mode File Format" (WAL
# locks).

_BUSY = (BlockingIOError, PermissionError)
_LOCK_BYTE_PAGE = 1 << 30


class Lock(NamedTuple):
    start: int
    length: int

    def has_writer(self, file: FileIO) -> bool:
        """Return whether another process has a write lock on this byte range of ``file``."""
        # Some systems count readers too.
        file.seek(self.start)
        try:
            os.lockf(file.fileno(), os.F_TEST, self.length)
        except _BUSY:
            return True
        return False

    def try_acquire(self, file: FileIO) -> bool:
        try:
            fcntl.lockf(file, fcntl.LOCK_SH | fcntl.LOCK_NB, self.length, self.start)
        except _BUSY:
            return False
        return True

    def release(self, file: FileIO) -> None:
        fcntl.lockf(file, fcntl.LOCK_UN, self.length, self.start)


RESERVED = Lock(_LOCK_BYTE_PAGE + 1, 1)
"""SQLite's reserved lock on the database.  Without WAL, a writer holds it until it commits."""
SHARED = Lock(_LOCK_BYTE_PAGE + 2, 510)
"""SQLite's shared lock on the database.  While the backup holds it, no writer can change a database
without WAL.  With WAL, the last connection to close cannot fold the log into the file."""
FIRST_READER = Lock(123, 1)
"""The lock in a database's ``-shm`` file that the backup takes to hold off checkpoints."""


# -- copying ---------------------------------------------------------------------------------------

ATTEMPTS = 20
ATTEMPTS_BEFORE_SHARED_LOCK = 3
"""How often to try copying a database without WAL, before taking a lock that blocks writers."""
PASSES_BEFORE_LAST_RESORT = 2
LAST_RESORT_ATTEMPTS = 5
LOCK_SECONDS = 2.0
"""How long all attempts to copy one database may wait for locks in total."""
_LOCK_RETRY_SECONDS = 0.001
"""The pause between tries to get a lock.  A longer one would miss the gaps between commits."""
_WRITE_VERSION_OFFSET = 18
_WAL_VERSION = b"\2"
_SIDECAR_HEADER_BYTES = 32
"""How many bytes at the start of a log or a journal are compared to see if SQLite reused it."""
_LAST_COMMIT = slice(16, 40)  # rebuilding the index keeps them equal
"""The bytes of a database's ``-shm`` file that identify its last commit."""


class KeepsChanging(Changed):
    def __init__(self) -> None:
        super().__init__("kept changing")


class Locked(OSError):
    def __init__(self) -> None:
        super().__init__("the database is locked")


class _Retry(Exception):
    """The database has changed in a way that could tear the copy, so the copy must start again."""


class _Sidecar(NamedTuple):
    file: FileIO
    suffix: str
    header: bytes

    def used_size(self) -> int:
        if self.suffix == "-wal":
            return used_size(self.file.fileno(), self.header)
        return os.fstat(self.file.fileno()).st_size


class LastResort:
    """Copies databases, and locks one in WAL mode if it was too busy to copy in two passes."""

    def __init__(self, announce: Callable[[str], None]) -> None:
        self._announce = announce
        self._earlier: dict[str, int] = {}
        self._failures: dict[str, int] = {}

    def begin_pass(self) -> None:
        self._earlier = self._failures
        self._failures = {}

    def copy(self, name: str, path: str, scratch: Scratch, mirror: Mirror | None) -> Copy:
        is_allowed = self._earlier.get(name, 0) >= PASSES_BEFORE_LAST_RESORT
        on_last_resort = partial(self._use, name) if is_allowed else None
        try:
            return copy_database(path, scratch, on_last_resort, mirror)
        except KeepsChanging:
            self._count(name)
            raise

    def _use(self, name: str) -> None:
        self._count(name)
        self._announce(name)

    def _count(self, name: str) -> None:
        self._failures[name] = self._earlier.get(name, 0) + 1


def copy_database(
    path: str,
    scratch: Scratch,
    on_last_resort: Callable[[], None] | None = None,
    mirror: Mirror | None = None,
) -> Copy:
    """Return a copy of a live database that has all commits so far, and needs no sidecar.

    The copy is not checked for damage.  Raises OSError or sqlite3.Error.

    :param on_last_resort: If given, a WAL database that keeps changing may be locked.  This is
        called first.
    :param mirror: If given, it is updated, and the copy is a hard link to it.
    """
    # While the file is open, a replacement cannot get the number of its inode.
    with open_live(path) as file:
        with _Locks(path, file, scratch) as locks:
            attempt = _copy(path, file, scratch, locks, on_last_resort, mirror)
        with discarding_on_error(attempt.copy):
            attempt.recover()
    size = os.path.getsize(attempt.copy)
    return Copy(attempt.copy, size, [(0, size)], {} if mirror is None else mirror.digests)


def _copy(
    path: str,
    file: FileIO,
    scratch: Scratch,
    locks: _Locks,
    on_last_resort: Callable[[], None] | None,
    mirror: Mirror | None,
) -> _Attempt:
    for number in range(ATTEMPTS + LAST_RESORT_ATTEMPTS):
        if number == ATTEMPTS:
            if on_last_resort is None or locks.is_shared:
                break
            on_last_resort()
            locks.share()
        elif number >= ATTEMPTS_BEFORE_SHARED_LOCK:
            locks.share_without_wal()
        if number:
            locks.defer_checkpoints()
        attempt = _Attempt(path, file, scratch, locks, mirror)
        with suppress(_Retry), discarding_on_error(attempt.copy):
            attempt.run()
            return attempt
    raise KeepsChanging


class _Attempt:
    _version: tuple[int, ...]
    _uses_wal: bool
    _sidecar: _Sidecar | None

    def __init__(
        self, path: str, file: FileIO, scratch: Scratch, locks: _Locks, mirror: Mirror | None
    ) -> None:
        self.copy = scratch.new_path()
        self._path = path
        self._file = file
        self._scratch = scratch
        self._locks = locks
        self._mirror = mirror

    def run(self) -> None:
        status = os.fstat(self._file.fileno())
        self._version = version_of(status)
        wait_for_next_tick([status])
        self._uses_wal = _uses_wal(self._file)
        with ExitStack() as files:
            self._sidecar = self._find_sidecar(files)
            if self._mirror is None:
                self._scratch.copy_content(self._file, self.copy, self._check)
                self._copy_sidecar()
            else:
                self._update_mirror(self._mirror)
            self._check()

    def recover(self) -> None:
        if sidecar := self._sidecar:
            # Its pages can all be new to the file.
            self._scratch.require_space(os.path.getsize(self.copy + sidecar.suffix))
            heartbeat = self._scratch.heartbeat
            if self._mirror is None:
                recover(self.copy, heartbeat)
            else:
                self._mirror.recover(self.copy, sidecar.suffix, self._version, heartbeat)
            # The journal of a transaction over several databases is undone only while their
            # super-journal exists.  The application deletes that after its own recovery.
            if sidecar.suffix == "-journal" and self._has_changed():
                raise Changed

    def _update_mirror(self, mirror: Mirror) -> None:
        os.link(mirror.path, self.copy)
        sidecar = self._sidecar
        log_header = sidecar.header if sidecar is not None and sidecar.suffix == "-wal" else b""
        if log_header and mirror.is_based_on(self._version):
            self._copy_sidecar()
            if mirror.is_continued_by(f"{self.copy}-wal"):
                return
            os.unlink(f"{self.copy}-wal")  # only a later copy repairs what the comparison reads
        mirror.compare(self._file, self._check, log_header)
        self._copy_sidecar()

    def _copy_sidecar(self) -> None:
        if sidecar := self._sidecar:
            target = self.copy + sidecar.suffix
            self._scratch.copy_content(sidecar.file, target, self._check, sidecar.used_size())

    def _find_sidecar(self, files: ExitStack) -> _Sidecar | None:
        """Return the log or journal that the copy needs for its recovery, or None."""
        log = self._open_sidecar(files, "-wal")
        if log is not None and log.header:
            return log
        if log is not None and self._uses_wal:
            return None  # with locking_mode = EXCLUSIVE, even an idle connection has the lock
        if not self._locks.is_shared and SHARED.has_writer(self._file):
            raise _Retry
        journal = self._open_sidecar(files, "-journal")
        if journal is None or not any(journal.header[:1]) or RESERVED.has_writer(self._file):
            return None
        return journal

    def _open_sidecar(self, files: ExitStack, suffix: str) -> _Sidecar | None:
        if (file := _open_if_exists(self._path + suffix)) is None:
            return None
        return _Sidecar(files.enter_context(file), suffix, _header_of(file))

    def _check(self) -> None:
        self._locks.heartbeat()
        sidecar = self._sidecar
        if not _is_at(self._file, self._path):
            raise Changed("been replaced" if os.path.lexists(self._path) else "vanished")
        if _uses_wal(self._file) != self._uses_wal:
            raise _Retry
        if sidecar is not None and _header_of(sidecar.file) != sidecar.header:
            raise _Retry
        # Until a log starts again or is deleted, it has every page that a checkpoint has written.
        has_log = sidecar is not None and _is_at(sidecar.file, f"{self._path}-wal")
        if self._has_changed() and not has_log:
            raise _Retry

    def _has_changed(self) -> bool:
        return version_of(os.fstat(self._file.fileno())) != self._version


class _Locks:
    """The read locks that keep a database from changing.  They are held across retries."""

    def __init__(self, path: str, file: FileIO, scratch: Scratch) -> None:
        self.is_shared = False
        self._file = file
        self._index_path = f"{path}-shm"
        self._index: FileIO | None = None
        self._heartbeat = scratch.heartbeat
        self._holds_any = False
        self._seconds_left = LOCK_SECONDS

    def __enter__(self) -> _Locks:
        return self

    def __exit__(self, *error: object) -> None:
        self._close_index()
        if self.is_shared:
            SHARED.release(self._file)
        self._heartbeat()

    def heartbeat(self) -> None:
        self._heartbeat(holds_database=self._holds_any)

    def defer_checkpoints(self) -> None:
        if self._index is not None and not _is_at(self._index, self._index_path):
            self._close_index()
        self._index = self._index or _open_if_exists(self._index_path)
        if self._index is not None:
            # If a long checkpoint has the lock, the attempt can succeed without it.
            self._acquire(FIRST_READER, self._index)

    def share(self) -> None:
        self.is_shared = self._acquire(SHARED, self._file)
        if not self.is_shared:
            raise Locked

    def share_without_wal(self) -> None:
        file = self._file
        if self.is_shared or _uses_wal(file):
            return
        is_acquired = self._acquire(SHARED, file, is_wanted=lambda: not _uses_wal(file))
        if _uses_wal(file):
            SHARED.release(file)
        elif is_acquired:
            self.is_shared = True
        elif self._seconds_left <= 0:
            raise Locked

    def _acquire(
        self, lock: Lock, file: FileIO, is_wanted: Callable[[], bool] = lambda: True
    ) -> bool:
        self._holds_any = True
        self.heartbeat()
        while is_wanted():
            if lock.try_acquire(file):
                return True
            if self._seconds_left <= 0:
                break
            began = time.monotonic()
            time.sleep(_LOCK_RETRY_SECONDS)
            self._seconds_left -= time.monotonic() - began
            self.heartbeat()
        return False

    def _close_index(self) -> None:
        if self._index is not None:
            self._index.close()
            self._index = None


def read_log_version(database: str) -> str:
    """Return a text that changes with each commit to a database's write-ahead log."""
    if (log := _open_if_exists(f"{database}-wal")) is None:
        return ""
    with log:
        status = os.fstat(log.fileno())
    if not status.st_size:
        return ""
    wait_for_next_tick([status])  # with locking_mode = EXCLUSIVE, only the timestamp shows a commit
    last_commit = b""
    # A commit becomes visible in the index only after the log's last write.
    with suppress(FileNotFoundError), open_live(f"{database}-shm") as index:
        last_commit = os.pread(index.fileno(), _LAST_COMMIT.stop, 0)[_LAST_COMMIT]
    return f"{status.st_size} {status.st_mtime_ns} {last_commit.hex()}"


def _open_if_exists(path: str) -> FileIO | None:
    try:
        return open_live(path)
    except OSError as error:
        if error.errno not in (errno.ENOENT, errno.ENAMETOOLONG):
            raise
        return None


def _uses_wal(file: FileIO) -> bool:
    return os.pread(file.fileno(), 1, _WRITE_VERSION_OFFSET) == _WAL_VERSION


def _header_of(sidecar: FileIO) -> bytes:
    return os.pread(sidecar.fileno(), _SIDECAR_HEADER_BYTES, 0)


def _is_at(file: FileIO, path: str) -> bool:
    try:
        return os.path.samestat(os.fstat(file.fileno()), os.lstat(path))
    except FileNotFoundError:
        return False
