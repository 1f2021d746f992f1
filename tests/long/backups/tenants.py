"""The tenants' files, and how they are written, deleted and verified.

A tenant stores the IDs of its writes in order, and each write fills one of its cells with its ID.
So the last ID names the whole state, and a mixture of two states is recognizable.
"""

import os
import shutil
import sqlite3
import time
from contextlib import closing, contextmanager
from typing import NamedTuple

from tests.long.backups import VNODES
from tests.support.waiting import WAIT_SECONDS

ID_LENGTH = 16
CELLS = 40
ABSENT = ""
"""The state of a tenant that has no writes."""


class Corrupt(Exception):
    pass


class Tenant(NamedTuple):
    vnode: int
    kind: str

    def __str__(self):
        return f"{self.vnode}/{self.kind}"

    def files(self, root):
        # Only the first vnode's files have several chunks, which keeps the passes short.
        cell_bytes = 32_768 if self.vnode == 0 else 2048
        return KINDS[self.kind](root / str(self), cell_bytes)


class Files:
    def __init__(self, path, cell_bytes):
        self.path = path
        self._cell_bytes = cell_bytes

    @contextmanager
    def opened(self):
        """Allow calls of ``last`` and ``append``."""
        yield

    def last(self):
        """Return the number of writes, and the state."""
        ids = self.read()
        return len(ids), ids[-1] if ids else ABSENT

    def _cell(self, write):
        return write.encode() * (self._cell_bytes // ID_LENGTH)

    def _cells(self, ids):
        """The first write fills all cells."""
        writes = dict.fromkeys(range(CELLS), ids[0])
        writes.update((number % CELLS, write) for number, write in enumerate(ids))
        return [self._cell(write) for write in writes.values()]


class Database(Files):
    journal_mode = "DELETE"

    def connect(self):
        return closing(sqlite3.connect(self.path, timeout=WAIT_SECONDS, isolation_level=None))

    @contextmanager
    def opened(self):
        with self.connect() as self._db:
            # The small limits make checkpoints frequent, and let uncommitted pages reach the disk.
            self._db.executescript(
                f"PRAGMA synchronous = OFF; PRAGMA journal_mode = {self.journal_mode};"
                "PRAGMA wal_autocheckpoint = 30; PRAGMA cache_size = 1"
            )
            yield

    def last(self):
        if not _has_tables(self._db):
            return 0, ABSENT
        return self._db.execute("SELECT max(rowid), id FROM writes").fetchall()[0]

    def append(self, count, write, seconds):
        db = self._db
        db.execute("BEGIN IMMEDIATE")
        if not count:
            db.execute("CREATE TABLE writes (id)")
            db.execute("CREATE TABLE cells (number INTEGER PRIMARY KEY, data)")
            db.executemany("INSERT INTO cells VALUES (?, ?)", enumerate(self._cells([write])))
        db.execute("REPLACE INTO cells VALUES (?, ?)", (count % CELLS, self._cell(write)))
        time.sleep(seconds)
        db.execute("INSERT INTO writes VALUES (?)", (write,))
        db.execute("COMMIT")

    def delete(self):
        for suffix in ("", "-journal", "-wal", "-shm"):
            self.path.with_name(self.path.name + suffix).unlink(missing_ok=True)

    def read(self):
        if not self.path.exists():
            return []
        with self.connect() as db:
            if (result := db.execute("PRAGMA integrity_check").fetchall()) != [("ok",)]:
                raise Corrupt(result[0][0])
            if not _has_tables(db):
                return []
            ids = [write for (write,) in db.execute("SELECT id FROM writes ORDER BY rowid")]
            cells = [data for (data,) in db.execute("SELECT data FROM cells ORDER BY number")]
        if not ids or cells != self._cells(ids):
            raise Corrupt("its tables are from different transactions")
        return ids


class WalDatabase(Database):
    journal_mode = "WAL"


class PlainFile(Files):
    """Each write replaces the file."""

    def append(self, count, write, seconds):
        ids = [*self.read(), write]
        _replace(self.path, b"".join([*self._cells(ids), "".join(ids).encode()]), seconds)

    def delete(self):
        self.path.unlink(missing_ok=True)

    def read(self):
        if not self.path.exists():
            return []
        content = self.path.read_bytes()
        ids = _split(content[CELLS * self._cell_bytes :])
        if not ids or not content.startswith(b"".join(self._cells(ids))):
            raise Corrupt("its cells do not match its writes")
        return ids


class FileSet(Files):
    """A write is appended to ``a-log``, applied to ``b-cells``, and then named in ``c-head``.

    So at every instant, the other two files lack at most the log's last write.
    """

    @contextmanager
    def opened(self):
        count, write = self.last()
        if count and (self.path / "c-head").read_text() != write:  # after a kill
            self._apply(count - 1, write)
        yield

    def last(self):
        if not self.path.exists():
            return 0, ABSENT
        log = (self.path / "a-log").read_text()
        return len(log) // ID_LENGTH, log[-ID_LENGTH:]

    def append(self, count, write, seconds):
        if not count:
            self._create(write)
            return
        with open(self.path / "a-log", "a") as log:
            log.write(write)
        time.sleep(seconds)
        self._apply(count, write)

    def _create(self, write):
        folder = self.path.with_suffix(".new")
        folder.mkdir(exist_ok=True)
        (folder / "a-log").write_text(write)
        (folder / "b-cells").write_bytes(b"".join(self._cells([write])))
        (folder / "c-head").write_text(write)
        folder.rename(self.path)

    def _apply(self, count, write):
        with open(self.path / "b-cells", "r+b") as cells:
            os.pwrite(cells.fileno(), self._cell(write), count % CELLS * self._cell_bytes)
        _replace(self.path / "c-head", write.encode(), 0)

    def delete(self):
        trash = self.path.with_suffix(".old")
        shutil.rmtree(trash, ignore_errors=True)
        if self.path.exists():
            shutil.rmtree(self.path.rename(trash))

    def read(self):
        if not self.path.exists():
            return []
        ids = _split((self.path / "a-log").read_bytes())
        head = (self.path / "c-head").read_text()
        if head not in ids[-2:]:
            raise Corrupt("its log and its head are from different times")
        cells = bytearray((self.path / "b-cells").read_bytes())
        if head != ids[-1]:
            start = (len(ids) - 1) % CELLS * self._cell_bytes
            cells[start : start + self._cell_bytes] = self._cell(ids[-1])
        if cells != b"".join(self._cells(ids)):
            raise Corrupt("its log and its cells are from different times")
        return ids


class Uploads:
    """A folder of files, and a database beside it that has a row for each complete one."""

    def __init__(self, path, cell_bytes):
        self.path = path
        self._index = Database(path.with_suffix(".sqlite3"), cell_bytes)

    def add(self, number, seconds):
        """A slow upload grows for ``seconds``, at up to 1 MB a second."""
        self.path.mkdir(exist_ok=True)
        partial = self.path / f"{number}.part"
        end = time.monotonic() + seconds
        with partial.open("wb", buffering=0) as file:
            size = file.write(self._content(number, 1000))
            while time.monotonic() < end:
                size += file.write(self._content(number, 50_000))
                time.sleep(0.05)
        partial.rename(self.path / str(number))
        self._execute("INSERT INTO uploads VALUES (?, ?)", number, size)

    def remove(self, number):
        self._execute("DELETE FROM uploads WHERE number = ?", number)
        (self.path / str(number)).unlink()

    def read(self):
        """Return whether each row's file is intact, by the row's number."""
        return {row[0]: self._is_intact(*row) for row in self._execute("SELECT * FROM uploads")}

    def _is_intact(self, number, size):
        path = self.path / str(number)
        return path.exists() and path.read_bytes() == self._content(number, size)

    def _content(self, number, size):
        return b"%10d" % number * (size // 10)

    def _execute(self, statement, *values):
        with self._index.connect() as db:
            db.executescript(
                "PRAGMA synchronous = OFF; PRAGMA journal_mode = WAL;"
                "CREATE TABLE IF NOT EXISTS uploads (number INTEGER PRIMARY KEY, size)"
            )
            return db.execute(statement, values).fetchall()


def _has_tables(db):
    return bool(db.execute("SELECT 1 FROM sqlite_schema").fetchall())


def _replace(path, content, seconds):
    new = path.with_suffix(".new")
    new.write_bytes(content)
    time.sleep(seconds)
    new.rename(path)


def _split(log):
    text = log.decode(errors="replace")
    return [text[start : start + ID_LENGTH] for start in range(0, len(text), ID_LENGTH)]


KINDS = {
    "wal": WalDatabase,
    "wal-open": WalDatabase,  # its clients ask for many commits on one connection
    "rollback": Database,
    "file": PlainFile,
    "set": FileSet,
    "uploads": Uploads,
}
TENANTS = [Tenant(vnode, kind) for vnode in range(VNODES) for kind in KINDS if kind != "uploads"]
"""The tenants whose writes are in the journal."""


def of_kinds(*kinds):
    return [tenant for tenant in TENANTS if tenant.kind in kinds]


def of_vnodes(*vnodes):
    return [tenant for tenant in TENANTS if tenant.vnode in vnodes]


def other_than(tenants):
    return [tenant for tenant in TENANTS if tenant not in tenants]
