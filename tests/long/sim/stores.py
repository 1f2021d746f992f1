"""A disk in memory below the real stores: files and databases that forget what was not synced.

``simulated_files`` replaces LevelDB and the file system, so that everything in ``raft_node/store``
runs as it is.  A process that is killed loses nothing that it wrote.  A machine that loses power
keeps everything that was synced, any of the other sectors of the journal, any of the other batches
of LevelDB, and any prefix of the changes to the names in a directory that were not synced.
"""

import errno
import io
import itertools
import math
from collections.abc import Callable, Iterator
from concurrent.futures import Executor, Future
from contextlib import ExitStack, contextmanager
from copy import copy
from random import Random
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

from attrs import define, field, frozen

from tests.long.sim.journal import DurableLog, JournalFiles, JournalOs
from tests.long.sim.leveldb import Database, DatabaseFiles
from tests.long.sim.syncs import patch_file_system
from tests.long.sim.values import ValueOs, ValuePath
from uring.raft_node.store import database as database_module
from uring.raft_node.store import directory as directory_module
from uring.raft_node.store import held_log, tombstones
from uring.raft_node.store import journal as journal_module
from uring.raft_node.store import leveldb as leveldb_module
from uring.raft_node.store import overlay as overlay_module
from uring.raft_node.store import snapshots as snapshots_module
from uring.raft_node.store import value_log as value_log_module
from uring.raft_node.store.directory import DataDirectory, _open, explained
from uring.raft_node.store.fixed_files import FixedFiles
from uring.raft_node.store.leveldb_binding import plyvel
from uring.raft_node.store.log import WINDOW_BYTES
from uring.raft_node.store.snapshots import DATABASE

Rename = Callable[[dict[str, Any]], None]
"""Changes the names in a directory."""


class Crashed(BaseException):
    """The process ends here, in the middle of whatever it does."""


@define(eq=False)
class Files:
    """The data directory of one node: the journal and databases by name."""

    random: Random
    journal_bytes: int = 1 << 20
    names: dict[str, Any] = field(factory=dict)
    durable_names: dict[str, Any] = field(factory=dict)
    renames: list[Rename] = field(factory=list)
    durable_log: DurableLog = field(factory=DurableLog)
    crash_in: int = 0
    """The touch, counted from now, at which the process ends; 0 for none, -1 for the next sync."""
    error: int = 0
    """The errno with which every write fails, or 0."""
    only_syncs: bool = False
    """Whether writes succeed all the same, and only making them durable fails."""

    def empty(self) -> Files:
        """Return the directory on a new disk."""
        return Files(self.random, self.journal_bytes)

    def touch(self, writes: bool = True, syncs: bool = False) -> None:
        """Count one access.  Raises Crashed or OSError if that is what is to happen."""
        if self.crash_in > 0:
            self.crash_in -= 1
            if not self.crash_in:
                if writes or self.random.random() < 0.5:
                    raise Crashed
                self.crash_in = -1  # where there is most to lose
        elif self.crash_in and syncs:
            self.crash_in = 0
            raise Crashed
        if self.error and writes and (syncs or not self.only_syncs):
            raise OSError(self.error, "the disk fails")

    def rename(self, change: Rename) -> None:
        """Change the names, not durably."""
        self.touch()
        change(self.names)
        self.renames.append(change)

    def sync(self) -> None:
        """Make the names durable."""
        self.touch(syncs=True)
        self._sync(len(self.renames))

    def _sync(self, count: int) -> None:
        before = self.durable_names.get(DATABASE)
        for change in self.renames[:count]:
            change(self.durable_names)
        del self.renames[:count]
        if self.durable_names.get(DATABASE) is not before:
            self.durable_log.reset()

    def lose_power(self) -> int:
        """Lose what was not synced; return how many writes that may touch."""
        kept = self.random.randrange(len(self.renames) + 1)
        lost = len(self.renames) - kept
        self._sync(kept)
        self.renames.clear()
        self.names = dict(self.durable_names)
        for name in sorted(self.names):
            lost += self.names[name].lose_power(self.random)
        return lost

    def begin(self) -> None:
        """Forget the faults of the last life."""
        self.crash_in = self.error = 0
        self.only_syncs = False


class _Name(str):
    """The text that ``str`` returns for a :class:`Place`."""

    place: Place


@frozen
class Place:
    """The part of ``pathlib.Path`` that the stores use of a directory."""

    files: Files
    name: str = ""

    def __truediv__(self, name: str) -> Any:
        return ValuePath(self, name) if self.name else Place(self.files, name)

    def __str__(self) -> str:
        name = _Name(self.name)
        name.place = self
        return name

    def mkdir(self, mode: int, exist_ok: bool) -> None:
        """Do nothing: files have no modes, and a database creates its own directory."""

    def exists(self) -> bool:
        return self.name in self.files.names

    def glob(self, pattern: str) -> Iterator[LogPath | ValuePath]:
        """Yield the files of a database; its MANIFEST is not simulated."""
        if pattern == "*.log" and self.exists():
            yield LogPath(self)
        elif pattern == "*.values":
            for name in list(self.files.names[self.name].values.names):
                yield ValuePath(self, name)

    def rename(self, other: Place) -> None:
        before, after = self.name, other.name

        def change(names: dict[str, Any]) -> None:
            if before in names:
                names[after] = names.pop(before)

        self.files.rename(change)


@frozen
class LogPath:
    """The path of a write-ahead log."""

    database: Place

    def unlink(self) -> None:
        files = self.database.files
        files.touch()
        files.names[self.database.name].remove_log()


class _Shutil:
    @staticmethod
    def rmtree(place: Place, ignore_errors: bool = False) -> None:
        name = place.name

        def change(names: dict[str, Any]) -> None:
            names.pop(name, None)

        if place.exists():
            place.files.rename(change)


def _open_database(name: _Name, create_if_missing: bool, **about: object) -> Database:
    files, place = name.place.files, name.place.name
    if create_if_missing:
        database = DatabaseFiles()

        def change(names: dict[str, Any]) -> None:
            names[place] = database

        files.rename(change)
    else:
        files.touch(writes=False)
        database = files.names[place]
    database.open()
    return Database(files, database)


def _sync_directory(path: Place) -> None:
    if path.name:
        path.files.touch(syncs=True)
        path.files.names[path.name].sync_names()
    else:
        path.files.sync()


def _create_journal(path: Place, instance_id: bytes, size: int) -> None:
    files = path.files
    files.touch(syncs=True)
    journal = JournalFiles(journal_module.title(instance_id, size), size)

    def change(names: dict[str, Any]) -> None:
        names[path.name] = journal

    files.rename(change)


@define(eq=False)
class _Os:
    random: Random
    path = SimpleNamespace(exists=Place.exists)

    def urandom(self, count: int) -> bytes:
        return self.random.randbytes(count)


class _Executor(Executor):
    """Calls each function at once, instead of in a thread."""

    def submit(self, function: Any, /, *arguments: Any, **keywords: Any) -> Future[Any]:
        future: Future[Any] = Future()
        future.set_result(function(*arguments, **keywords))
        return future


class _ScratchFile:
    """A temporary file, which no crash can leave behind."""

    def __init__(self, directory: Place) -> None:
        self._files = directory.files
        self._content = bytearray()

    @property
    def size(self) -> int:
        return len(self._content)

    def append(self, data: bytes) -> int:
        self._files.touch()
        self._content += data
        return self.size - len(data)

    def read(self, offset: int, size: int) -> bytes:
        return bytes(self._content[offset : offset + size])


@contextmanager
def simulated_files(random: Random) -> Iterator[None]:
    """Let the stores work on :class:`Files` while this lasts."""
    slow_seconds = copy(random).choice((0, math.inf))
    with (
        patch.object(plyvel, "DB", _open_database),
        patch.object(database_module, "ThreadPoolExecutor", lambda threads: _Executor()),
        # Iterators find gaps by the time of their steps: here, at every step or at none.
        patch.object(tombstones, "SLOW_SECONDS", slow_seconds),
        patch.object(tombstones, "GAP_KEYS", 2),
        patch.object(value_log_module, "INLINE_BYTES", 1000),
        patch.object(overlay_module, "HIDDEN_KEYS", 2),
        patch.multiple(
            tombstones,
            perf_counter=itertools.count().__next__,
            thread_time=itertools.count().__next__,
        ),
        patch_file_system(journal_module, JournalOs()),
        patch.object(held_log, "ScratchFile", _ScratchFile),
        patch.object(leveldb_module, "disk_usage", lambda path: SimpleNamespace(total=0)),
        patch.object(FixedFiles, "of", lambda path: None),
        patch.multiple(leveldb_module, sync_directory=_sync_directory, matching=Place.glob),
        patch.multiple(
            directory_module, sync_directory=_sync_directory, create_file=_create_journal
        ),
        patch.object(directory_module, "make_private", lambda *_: None),
        patch.multiple(directory_module, shutil=_Shutil, exists=Place.exists),
        patch.object(directory_module, "os", _Os(random)),
        patch_file_system(value_log_module, ValueOs()),
        patch.multiple(value_log_module, sync_directory=_sync_directory, matching=Place.glob),
        patch.object(snapshots_module, "sync_directory", _sync_directory),
        patch.multiple(snapshots_module, shutil=_Shutil, exists=Place.exists),
    ):
        yield


def open_files(files: Files, node_id: int) -> DataDirectory:
    """Open the directory of ``node_id``.  Raises DirectoryError, Crashed."""
    place: Any = Place(files)
    lock: Any = io.BytesIO()
    with explained(place):
        return _open(place, node_id, files.journal_bytes, WINDOW_BYTES, lock, ExitStack())


FULL = errno.ENOSPC
BROKEN = errno.EIO
