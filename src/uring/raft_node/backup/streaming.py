"""Streams backups from a running node.  A backup reads a point-in-time snapshot of the state."""

from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

import msgspec
from attrs import Factory, define, field
from twisted.python.failure import Failure

from uring.core.engine.callbacks import call_back
from uring.core.keyspace.history import ALL_RECORDS
from uring.errors import Unavailable, UringError
from uring.raft_node.backup.backup_file import MAGIC, Manifest, Summary, block, padded
from uring.raft_node.context import Context
from uring.raft_node.members import succession
from uring.raft_node.store.background_hash import BackgroundHash
from uring.raft_node.store.snapshots import SnapshotReader
from uring.utils.batching import slices

CHUNK_BYTES = (1 << 20) - 4
"""With its length, a chunk fits into one piece."""
PIECE_BYTES = 1 << 20
"""The maximum size of one message, in bytes.

Larger records are split across messages, because etcd clients accept at most 4 MB per message.
"""
BACKUPS_MAX = 2
"""The maximum number of concurrent backups.

Each backup holds a database snapshot, which prevents old values from being deleted.
"""
PATIENCE_SECONDS = 60.0
"""The number of seconds after which a backup is cancelled if its receiver reads nothing."""

type PieceDone = Callable[[bytes | UringError], None]


@define(eq=False)
class Backup:
    """One running backup.  Implements uring.core.engine.interface.BackupSource."""

    _context: Context
    manifest: Manifest
    _reader: SnapshotReader
    _running: list[Backup]
    """The node's list of running backups, from which this backup removes itself when it closes."""
    read_at: float
    """When the receiver last requested a piece."""
    needs_quorum: bool = field(default=True, init=False)
    on_abort: Callable[[], None] = field(default=lambda: None, init=False)
    _pieces: Iterator[bytes] = field(
        default=Factory(lambda self: self._read(), takes_self=True), init=False
    )
    _is_reading: bool = field(default=False, init=False)
    _is_over: bool = field(default=False, init=False)
    _problem: UringError | None = field(default=None, init=False)

    def next(self, done: PieceDone) -> None:
        self.read_at = self._context.clock.seconds()
        if self._problem is not None:
            done(self._problem)
        elif self._is_over:
            done(b"")
        else:
            self._is_reading = True
            self._context.background.submit(
                partial(next, self._pieces), lambda result: self._read_done(result, done)
            )

    def _read(self) -> Iterator[bytes]:
        """Yield the backup file piece by piece.  Runs in the background thread."""
        checksum = BackgroundHash()
        size = 0

        def hashed(piece: bytes) -> bytes:
            nonlocal size
            checksum.update(piece)
            size += len(piece)
            return piece

        yield hashed(MAGIC + block(msgspec.json.encode(self.manifest, order="deterministic")))
        position: bytes | None = b""
        while position is not None:
            chunk, position = self._reader.read(position, CHUNK_BYTES)
            data = block(chunk) if chunk else b""
            yield from map(hashed, slices(data, PIECE_BYTES))
        found = self._reader.summary()
        summary = msgspec.json.encode(Summary(found.count, found.length, found.digest.hex()))
        end = hashed(block(b"") + block(padded(summary, size)))
        self._is_over = True
        yield end + checksum.digest()

    def _read_done(self, result: Any, done: PieceDone) -> None:
        self._is_reading = False
        if isinstance(result, Failure):
            # The read failed because a Raft snapshot has replaced the state, or because the disk
            # has failed and the node is about to stop.
            why = result.getErrorMessage()
            result = Unavailable(f"the backup cannot continue; start it again: {why}")
            self._is_over = True
        if self._is_over:
            self.close()
        call_back(done, self._problem or result)

    def end(self, problem: UringError) -> None:
        self._problem = problem
        self.close()

    def close(self) -> None:
        """Release the database snapshot, so old values can be deleted.  Safe to call repeatedly."""
        self._is_over = True
        if self in self._running and not self._is_reading:
            self._running.remove(self)
            self._reader.close()


@define(eq=False)
class Backups:
    context: Context
    running: list[Backup] = field(factory=list, init=False)

    def begin(self) -> Backup:
        """Start a backup of the applied state.

        Raise Unavailable if this node is not a member, or if too many backups are running.
        """
        context = self.context
        state = self.context.directory.state
        if context.id not in context.members:
            raise Unavailable(f"node {context.id} is not a member of a cluster")
        now = context.clock.seconds()
        self.tick(now)
        if len(self.running) >= BACKUPS_MAX:
            raise Unavailable(f"{BACKUPS_MAX} backups are already running; try again later")
        # Leave out the change history, because a restore would compact it anyway.
        reader = state.snapshot_reader(ALL_RECORDS)
        manifest = Manifest(
            cluster=context.directory.identity.cluster_id.hex(),
            node=context.id,
            index=reader.meta.index,
            term=reader.meta.term,
            revision=context.state_machine.revision(state),
            taken=context.facts().get("wall_time", 0.0),
            version=context.settings.version,
            cluster_version=state.cluster_version,
            instance=context.directory.identity.instance_id.hex(),
            succession=succession.load(state),
        )
        backup = Backup(context, manifest, reader, self.running, now)
        self.running.append(backup)
        return backup

    def tick(self, now: float) -> None:
        """Cancel the backups whose receivers have stopped reading."""
        for backup in list(self.running):
            if now - backup.read_at > PATIENCE_SECONDS:
                backup.close()
                call_back(backup.on_abort)

    def quorum_lost(self, problem: UringError) -> None:
        """Handle this node's loss of contact with a majority: fail the backups that need a quorum.

        If the cluster requires access tokens, fail all other backups too, because this node would
        not notice that a token has been revoked.
        """
        for backup in list(self.running):
            if backup.needs_quorum or self.context.access.required:
                backup.end(problem)

    def end_all(self, problem: UringError) -> None:
        """Fail all running backups with ``problem``."""
        for backup in list(self.running):
            backup.end(problem)
