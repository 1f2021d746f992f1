"""Builds a data directory in the current format from a format 1 state and log.

In format 1, the first letters of a replicated record's key give its kind:

- ``k``: a client's key; ``r``: the revision
- ``l``: a lease; ``a``: a key attached to a lease; ``n``: the last lease ID
- ``i``, ``j`` and ``o``: the results of requests with an idempotency key
- ``s``: which of a node's batches have been applied
- ``t``: an access token
- ``m``: the ring; ``mp``: its assignment; ``mo``: the owners that differ from the assignment;
  ``mn``: a worker; ``ml``: a worker's lease; ``mt``: a transfer
"""

import struct
from collections.abc import Iterable
from contextlib import closing
from pathlib import Path
from typing import cast

import msgspec

from uring.core.keyspace.batch_deduplication import is_first_time
from uring.core.keyspace.state import Transaction
from uring.raft_node.format1 import commands, ring, ring_changes, writes
from uring.raft_node.format1.keyspace import Keyspace, Records
from uring.raft_node.format1.ring_changes import RingChanges
from uring.raft_node.format1.tokens import Tokens
from uring.raft_node.raft.types import Entry, EntryKind, HardState
from uring.raft_node.store.directory import JOURNAL
from uring.raft_node.store.failures import StoreDamaged
from uring.raft_node.store.file_permissions import DIRECTORY_MODE
from uring.raft_node.store.identity import Identity
from uring.raft_node.store.journal import create_file
from uring.raft_node.store.leveldb import open_database
from uring.raft_node.store.records import COVERED, Checkpoint, Covered, encode
from uring.raft_node.store.snapshots import DATABASE, complete
from uring.utils.system.durable_files import sync_directory


class UnknownEntry(Exception):
    """A log entry cannot be decoded as a batch of format 1 commands."""


def write_directory(
    path: Path,
    identity: Identity,
    covered: Covered,
    records: Iterable[tuple[bytes, bytes]],
    entries: Iterable[Entry],
    journal_bytes: int,
) -> None:
    """Create and sync the data directory ``path``.

    The directory's state is built by loading ``records``, which must be in ascending key order, and
    then replaying ``entries``.  Its log is empty, and starts after the entry that ``covered``
    identifies.

    Raises :exc:`StoreDamaged` for a corrupt record, and :exc:`UnknownEntry` for an entry that
    cannot be decoded.  LevelDB and file system errors propagate.
    """
    path.mkdir(DIRECTORY_MODE)
    with closing(open_database(path / DATABASE, create=True)) as db:
        state = State(Records(db), records)
        for entry in entries:
            if entry.kind is EntryKind.NORMAL and entry.data:
                state.apply(entry)
        state.store()
        db.put(COVERED, encode(COVERED, covered))
        place = (covered.index, covered.term)
        hard_state = HardState(covered.term, 0, covered.index)
        checkpoint = Checkpoint(hard_state=hard_state, boundary=place, last=covered.index)
        complete(db, identity, checkpoint, place)
    create_file(path / JOURNAL, identity.instance_id, journal_bytes)
    sync_directory(path)


class State:
    """Format 1's state machine.  It replays old commands, and writes the result to ``target``."""

    def __init__(self, target: Records, records: Iterable[tuple[bytes, bytes]]) -> None:
        self._keyspace = Keyspace(target)
        self._idempotency_keys = writes.IdempotencyKeys(self._keyspace)
        self._tokens = Tokens(self._keyspace)
        ring_records = {}
        try:
            for key, value in records:
                if key.startswith(b"m"):
                    ring_records[key] = value
                else:
                    self._load(key[:1], key[1:], value)
            self._ring = ring.load(ring_records)
        except (struct.error, msgspec.MsgspecError, UnicodeDecodeError, IndexError) as error:
            raise StoreDamaged(f"a record cannot be read: {error}") from error

    def _load(self, kind: bytes, rest: bytes, value: bytes) -> None:
        if kind in b"aklnr":
            self._keyspace.load(kind, rest, value)
        elif kind in b"ijo":
            self._idempotency_keys.load(kind, rest, value)
        elif kind == b"t":
            self._tokens.load(rest.decode(), value)
        elif kind == b"s":
            self._keyspace.records.put(b"b" + rest, value)
        else:
            raise StoreDamaged(f"record {(kind + rest)[:40]!r} is of an unknown kind")

    def apply(self, entry: Entry) -> None:
        """Apply the batch of commands in ``entry``, unless it duplicates an earlier batch."""
        try:
            batch = commands.decode_batch(entry.data)
        except (msgspec.MsgspecError, UnicodeDecodeError) as error:
            raise UnknownEntry(f"log entry {entry.index} cannot be converted ({error})") from error
        identity = (batch.proposer, batch.incarnation, batch.sequence)
        # The cast is safe, because is_first_time() only calls get() and put().
        records = cast(Transaction, self._keyspace.records)
        if is_first_time(records, *identity, batch.floor):
            for command in batch.commands:
                self._apply(command)

    def _apply(self, command: commands.Command) -> None:
        keyspace = self._keyspace
        match command:
            case commands.Put() | commands.Delete() | commands.Cas() | commands.Txn():
                writes.apply(keyspace, command)
            case commands.Once():
                self._idempotency_keys.apply(command)
            case commands.Grant():
                keyspace.grant(command.ttl_ms)
            case commands.KeepAlive():
                if command.lease in keyspace.leases:
                    keyspace.leases[command.lease].renewals += 1
            case commands.Revoke() | commands.Expire():
                self._end_lease(command)
            case commands.AddToken() | commands.RemoveToken() | commands.RecoverToken():
                self._tokens.apply(command)
            case commands.SetSize():
                self._ring = self._ring or ring_changes.create(keyspace, command)
            case _:
                if self._ring is not None:
                    RingChanges(self._ring, keyspace).apply(command)

    def _end_lease(self, command: commands.Revoke | commands.Expire) -> None:
        keyspace = self._keyspace
        lease = keyspace.leases.get(command.lease)
        if lease is None:
            return
        if isinstance(command, commands.Expire) and command.renewals != lease.renewals:
            return
        keyspace.delete_keys_of(command.lease)
        if self._ring is not None:
            RingChanges(self._ring, keyspace).lease_ends(command.lease)
        del keyspace.leases[command.lease]

    def store(self) -> None:
        """Finish the conversion by writing out everything that is still held in memory.

        The conversion counts as one new revision, and the change history starts there.  A watch
        that had seen every earlier change can resume.  A watch that is further behind gets a
        snapshot, because the changes that it missed are not in the history.
        """
        self._keyspace.revision += 1
        if self._ring is not None:
            ring.store(self._ring, self._keyspace)
        self._tokens.store()
        self._idempotency_keys.store()
        self._keyspace.store()
