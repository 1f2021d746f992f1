"""A LevelDB for the simulator: the part of ``plyvel.DB`` that the stores use.

Flushed batches are in tables, and survive a power cut.  Of the write-ahead log, which is never
synced, a power cut leaves any batches.
"""

from bisect import bisect_left, insort
from collections.abc import Iterable, Iterator
from contextlib import AbstractContextManager, nullcontext
from itertools import starmap
from random import Random
from typing import Any

from attrs import define, field

from tests.long.sim.values import ValueFiles
from uring.raft_node.store import value_log
from uring.raft_node.store.records import APPENDED, APPENDED_END, DATA, DATA_END

Write = tuple[bytes, bytes | None]


@define(eq=False)
class DatabaseFiles:
    """The directory of one database."""

    view: dict[bytes, bytes] = field(factory=dict)
    """The content that the process sees that has the database open."""
    keys: list[bytes] = field(factory=list)
    """The keys of the view, in order."""
    digest: int = 0
    """The sum of :func:`digest` for the records of the view."""
    tables: dict[bytes, bytes] = field(factory=dict)
    log: list[list[Write]] = field(factory=list)
    """The batches in the write-ahead log."""
    log_size: int = 0
    """The size of the batches since the last flush."""
    values: ValueFiles = field(factory=ValueFiles)
    _before: tuple[dict[bytes, bytes], list[list[Write]]] | None = None
    """Tables and log that a power cut may bring back, because the directory was not synced."""

    def open(self) -> None:
        """Write the log to tables, and begin a new one."""
        self._keep_names()
        self.tables = dict(self.tables)
        self.flush(len(self.log))
        self.view, self.keys = dict(self.tables), sorted(self.tables)
        self.digest = sum(starmap(digest, self.view.items()))

    def write(self, writes: list[Write]) -> None:
        """Write one batch, unsynced."""
        for key, value in writes:
            self.digest += digest(key, value) - digest(key, self.view.get(key))
            if value is None:
                if self.view.pop(key, None) is not None:
                    del self.keys[bisect_left(self.keys, key)]
            else:
                if key not in self.view:
                    insort(self.keys, key)
                self.view[key] = value
        self.log.append(writes)
        self.log_size += _size(writes)

    def flush(self, count: int) -> None:
        """Write the first ``count`` batches to tables, and name these in the MANIFEST."""
        for writes in self.log[:count]:
            _apply(self.tables, writes)
        self.log = self.log[count:]
        self.log_size = sum(map(_size, self.log))

    def remove_log(self) -> None:
        """Remove the write-ahead log, not durably."""
        self._keep_names()
        self.log = []

    def sync_names(self) -> None:
        """Make the names in the directory durable."""
        self._before = None
        self.values.sync_names()

    def _keep_names(self) -> None:
        if self._before is None:
            self._before = dict(self.tables), self.log

    def lose_power(self, random: Random) -> int:
        """Lose what was not synced; return how many batches that may touch."""
        if self._before is not None and random.random() < 0.5:
            self.tables, self.log = self._before
        self._before = None
        self.values.lose_power(random)
        count, share = len(self.log), random.choice((0.1, 0.5, 1.0))
        self.log = [writes for writes in self.log if random.random() > share]
        return count


def digest(key: bytes, value: bytes | None) -> int:
    """Return a hash of a record of the replicated state, or 0 if it is another one, or deleted.

    Appended records are left out, because each node deletes them at another time.
    """
    if value is None or not DATA <= key < DATA_END or APPENDED <= key < APPENDED_END:
        return 0
    return hash((key, value))


def _size(writes: list[Write]) -> int:
    return sum(len(key) + len(value or b"") for key, value in writes)


def _apply(content: dict[bytes, bytes], writes: Iterable[Write]) -> None:
    for key, value in writes:
        if value is None:
            content.pop(key, None)
        else:
            content[key] = value


# -- plyvel --------------------------------------------------------------------------------------


@define(eq=False)
class Batch:
    """A write batch."""

    database: Database
    writes: list[Write] = field(factory=list)

    def put(self, key: bytes, value: bytes) -> None:
        self.writes.append((key, value))

    def delete(self, key: bytes) -> None:
        self.writes.append((key, None))

    def __enter__(self) -> Batch:
        return self

    def __exit__(self, kind: Any, *about: object) -> None:
        if kind is None:
            self.database.commit(self.writes)


@define(eq=False)
class Database:
    """An open database."""

    disk: Any
    """The :class:`tests.long.sim.stores.Files` that it is on."""
    files: DatabaseFiles
    closed: bool = False
    error: OSError | None = None
    """The failure after which the database refuses writes."""

    def get(self, key: bytes, verify_checksums: bool = False) -> bytes | None:
        return self.files.view.get(key)

    def put(self, key: bytes, value: bytes) -> None:
        self.commit([(key, value)])

    def write_batch(self, transaction: bool = False) -> Batch:
        return Batch(self)

    def commit(self, writes: list[Write]) -> None:
        """Write, unsynced; a write that fails may be there later all the same."""
        if self.closed:
            raise RuntimeError("the database is closed")
        if self.files.log_size > value_log.UNFLUSHED_BYTES * 3 // 2:
            # The memtable is full, and is written in the background.
            self._flush(self.disk.random.randrange(len(self.files.log) + 1))
        if self.error is not None:
            raise self.error
        try:
            self.disk.touch()
        except BaseException:
            if self.disk.random.random() < 0.5:
                self.files.log.append(writes)
            raise
        self.files.write(writes)

    def _flush(self, count: int) -> None:
        """Write to tables; the next write reports an error."""
        try:
            self.disk.touch(syncs=True)
            self.files.flush(count)
        except OSError as error:
            self.error = error

    def compact_range(self, start: bytes, stop: bytes) -> None:
        """Flush everything that was written."""
        if self.error is None:
            self._flush(len(self.files.log))

    def approximate_size(self, start: bytes, stop: bytes) -> int:
        with self.iterator(start, stop) as items:
            return sum(len(value) for _, value in items)

    def iterator(self, start: bytes, stop: bytes) -> AbstractContextManager[Iterator[Write]]:
        """Return the items of a range, for tests; the stores use only raw iterators."""
        keys, view = self.files.keys, self.files.view
        found = keys[bisect_left(keys, start) : bisect_left(keys, stop)]
        return nullcontext(iter([(key, view[key]) for key in found]))

    def raw_iterator(self, **about: object) -> Cursor:
        return Cursor(self.files.keys, self.files.view)

    def snapshot(self) -> View:
        return View(list(self.files.keys), dict(self.files.view))

    def close(self) -> None:
        self.closed = True


@define(eq=False)
class Cursor(AbstractContextManager["Cursor"]):
    """A raw iterator."""

    keys: list[bytes]
    view: dict[bytes, bytes]
    place: int = 0

    def seek(self, key: bytes) -> None:
        self.place = bisect_left(self.keys, key)

    def seek_to_last(self) -> None:
        self.place = len(self.keys) - 1

    def next(self) -> None:
        self.place += 1

    def prev(self) -> None:
        self.place -= 1

    def valid(self) -> bool:
        return 0 <= self.place < len(self.keys)

    def key(self) -> bytes:
        return self.keys[self.place]

    def value(self) -> bytes:
        return self.view[self.key()]

    def __exit__(self, *about: object) -> None:
        return None


@define(eq=False)
class View:
    """A snapshot."""

    keys: list[bytes]
    view: dict[bytes, bytes]

    def get(self, key: bytes, verify_checksums: bool = False) -> bytes | None:
        return self.view.get(key)

    def raw_iterator(self, **about: object) -> Cursor:
        return Cursor(self.keys, self.view)

    def close(self) -> None:
        return None
