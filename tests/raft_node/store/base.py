"""Shared by the tests of the store."""

from collections.abc import Mapping, Sequence
from pathlib import Path

from msgspec.structs import replace
from twisted.trial.unittest import SynchronousTestCase

from tests.support.disk import JOURNAL_BYTES, copy_live
from uring.raft_node.raft.encoding import seal
from uring.raft_node.raft.types import Entry, EntryKind, HardState
from uring.raft_node.store.directory import DataDirectory, open_directory
from uring.raft_node.store.log import WINDOW_BYTES, LogStore
from uring.raft_node.store.snapshots import SnapshotReader, SnapshotSummary, SnapshotWriter
from uring.raft_node.store.state import StateStore


def entry(index: int, term: int = 1, data: bytes | None = None) -> Entry:
    """Return an entry with its record."""
    return seal(term, index, EntryKind.NORMAL, f"data {index}".encode() if data is None else data)


def run(low: int, high: int, term: int = 1) -> list[Entry]:
    """Return entries ``low`` to ``high`` inclusive."""
    return [entry(index, term) for index in range(low, high + 1)]


def write(log: LogStore, entries: Sequence[Entry] = (), hard: HardState | None = None) -> None:
    """Take one batch through all its steps; its hard state has at least the term of its entries."""
    if hard is None:
        term = max(log.hard_state.term, *(each.term for each in entries), 0)
        hard = replace(log.hard_state, term=term)
    batch = log.prepare(hard, entries)
    batch.write()
    batch.done()


def commit(
    state: StateStore, index: int, values: Mapping[bytes, bytes | None] | None = None, term: int = 1
) -> None:
    """Commit ``values`` as applied up to ``index``, and make them durable."""
    gather(state, index, values, term)
    sync(state)


def gather(
    state: StateStore, index: int, values: Mapping[bytes, bytes | None] | None = None, term: int = 1
) -> None:
    """Commit ``values``, None for what is deleted, as applied up to ``index``."""
    transaction = state.begin()
    for key, value in (values or {}).items():
        if value is None:
            transaction.delete(key)
        else:
            transaction.put(key, value)
    transaction.commit(index, term)


def sync(state: StateStore, boundary: int = 0, stored: int | None = None) -> None:
    """Take one sync through all its steps."""
    job = state.sync(boundary, stored)
    job.write()
    job.done()


def merge(state: StateStore) -> None:
    """Release the space of all deleted keys."""
    for job in state.merge():
        job.write()


def transfer(reader: SnapshotReader, writer: SnapshotWriter, size: int = 100) -> SnapshotSummary:
    """Stream a whole snapshot in small chunks."""
    following: bytes | None = b""
    while following is not None:
        chunk, following = reader.read(writer.position, size)
        writer.write(chunk)
    return reader.summary()


class DirectoryTestCase(SynchronousTestCase):
    """Opens data directories below a temporary one and closes them at the end."""

    def setUp(self) -> None:
        self.base = Path(self.mktemp()).absolute()
        self.base.mkdir()
        self.path = self.base / "node"

    def open(
        self,
        path: Path | None = None,
        *,
        journal_bytes: int = JOURNAL_BYTES,
        window_bytes: int = WINDOW_BYTES,
    ) -> DataDirectory:
        """Open a directory of node 1, to be closed at the end."""
        directory = open_directory(
            path or self.path, 1, journal_bytes=journal_bytes, window_bytes=window_bytes
        )
        self.addCleanup(directory.close)
        return directory

    def crash(self, name: str = "crashed") -> Path:
        """Copy the files as they are now: what kill -9 at this point leaves."""
        return copy_live(self.path, self.base / name)
