"""Reads a format 1 data directory without modifying it.

Such a directory has two LevelDB databases.  ``log/`` holds the node's identity, the Raft hard state
and the log entries.  ``state/`` holds the replicated records, and the members as of the last
applied entry.  The state is written lazily, so if the node was killed, the log has many entries
that are not in the state yet.

LevelDB modifies a database when it opens it, so this module opens only copies of the databases.
"""

import os
import shutil
import struct
import zlib
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path
from typing import Any

import msgspec
from msgspec import Struct

from uring.raft_node.members.member import MemberRecord, load_member
from uring.raft_node.raft.encoding import DecodeError, decode_entry
from uring.raft_node.raft.types import ConfChangeKind, Entry, EntryKind
from uring.raft_node.store.failures import StoreDamaged
from uring.raft_node.store.identity import Identity
from uring.raft_node.store.leveldb import LevelDB, Readable, open_cursor, read, walk
from uring.raft_node.store.leveldb_binding import plyvel
from uring.raft_node.store.manifest import find_torn_record
from uring.utils.system.file_checks import exists, is_file, matching

LOG = "log"
STATE = "state"
STATE_NEW = "state.new"
STATE_OLD = "state.old"
RECORD = b"\x02"
"""The key prefix of replicated records in ``state/``, and of log entries in ``log/``."""

_END = b"\x03"
_INSTALLED = b"\x00installed"
_MEMBER = struct.Struct(">QI")
_CHANGE_HEAD = struct.Struct(">BBH")
_CHANGE_STEP = struct.Struct(">BQ")


class _ChangeContext(Struct, array_like=True):
    node_id: int
    member: MemberRecord


class OldDirectory:
    """A format 1 directory's contents, as the old release would see them at its next start."""

    def __init__(self, log: Readable, state: Readable) -> None:
        self._log = log
        self._state = state
        for db in (log, state):
            if _fields(db, b"\x00format", ">I") != (1,):
                raise StoreDamaged("the format record is missing or wrong")
        identity = _fields(log, b"\x00identity", ">B16sQ16sQ")
        if identity is None:
            raise StoreDamaged("the identity record is missing")
        size, cluster_id, *others = identity
        self.identity = Identity(cluster_id[:size], *others)
        if _protected(state, b"\x00owner") != self.identity.instance_id:
            raise StoreDamaged("the log and the state come from different directories")
        self._applied: tuple[int, int] = _fields(state, b"\x01applied", ">QQ") or (0, 0)
        self._is_log_replaced = self._check_applied()
        self.members = _decode_members(_protected(state, b"\x01members") or b"")
        """The cluster's members, after applying every membership change in the log."""
        self.last_index: int = self._applied[0]
        self.last_term: int = self._applied[1]
        for entry in self.entries():
            self.last_index = entry.index
            self.last_term = entry.term
            if entry.kind is not EntryKind.NORMAL and entry.data:
                _change_members(self.members, entry)
        commit = (_fields(log, b"\x01hard", ">QQQ") or (0, 0, 0))[2]
        if commit > self.last_index:
            raise StoreDamaged(f"the log ends at {self.last_index}, before commit index {commit}")

    def _check_applied(self) -> bool:
        """Check that the log matches the state, and return whether the log is obsolete.

        The log must contain the state's last applied entry, or start right after that entry.  The
        exception is a state that comes from a newer snapshot, which makes the log obsolete.
        """
        index, term = self._applied
        boundary = _fields(self._log, b"\x01boundary", ">QQ") or (0, 0)
        if self._applied == boundary:
            return False
        if index > boundary[0]:
            record = read(self._log, RECORD + index.to_bytes(8))
            if record is not None and _decode_entry(record).term == term:
                return False
            if _fields(self._state, _INSTALLED, ">QQ") == self._applied:
                # The node stopped after installing a snapshot but before it cleared its log.
                return True
        raise StoreDamaged(f"the log lacks entry {index} of term {term}, where the state stands")

    def records(self) -> Iterator[tuple[bytes, bytes]]:
        """Yield the state's replicated records in ascending key order."""
        for key, value in _iterate(self._state, RECORD):
            yield key[len(RECORD) :], value

    def entries(self) -> Iterator[Entry]:
        """Yield all log entries that have not been applied to the state.

        This includes entries past the stored commit index.  That index can lag behind the real
        commit index, so those entries may be committed and acknowledged to a client too.
        """
        if self._is_log_replaced:
            return
        first = self._applied[0] + 1
        for index, (_, record) in enumerate(_iterate(self._log, RECORD + first.to_bytes(8)), first):
            entry = _decode_entry(record)
            if entry.index != index:
                raise StoreDamaged(f"log entry {index} is missing")
            yield entry


@contextmanager
def opened(path: Path, copies: Path) -> Iterator[OldDirectory]:
    """Open the format 1 directory ``path``, copying its databases to the new directory ``copies``.

    Raises :exc:`StoreDamaged` if the data is corrupt.  LevelDB and file system errors propagate.
    """
    copies.mkdir()
    with ExitStack() as stack:
        log = stack.enter_context(_open_copy(path / LOG, copies))
        yield OldDirectory(log, stack.enter_context(_open_copy(_find_state(path, copies), copies)))


def _find_state(path: Path, copies: Path) -> Path:
    """Return the path of the valid state database.

    It is normally ``state/``, but can be ``state.new/`` or ``state.old/`` if the node crashed while
    installing a snapshot.
    """
    if exists(path / STATE):
        return path / STATE
    if exists(path / STATE_NEW):
        with (
            suppress(plyvel.CorruptionError, StoreDamaged),
            _open_copy(path / STATE_NEW, copies) as db,
        ):
            if read(db, _INSTALLED) is not None:
                return path / STATE_NEW
    return path / (STATE_OLD if exists(path / STATE_OLD) else STATE)


def _open_copy(database: Path, copies: Path) -> closing[LevelDB]:
    if not is_file(database / "CURRENT"):
        raise StoreDamaged(f"the database {database.name} is missing")
    copy = copies / database.name
    if not exists(copy):
        _copy_database(database, copy)
    # Check the write-ahead logs for corruption first.  LevelDB mistakes a corrupt length field for
    # the end of the file, and would silently drop acknowledged entries.
    for file in matching(copy, "*.log") if database.name == LOG else ():
        find_torn_record(file)
    return closing(plyvel.DB(str(copy), paranoid_checks=True, compression=None))


def _copy_database(database: Path, copy: Path) -> None:
    """Copy a database, using hard links for the files that LevelDB will never write to.

    LevelDB numbers all its files in one sequence.  Files with a lower number than the first
    write-ahead log never change, so they are linked.  A table with a higher number must be copied:
    it may be unfinished, and LevelDB would then overwrite the original through the link.
    """
    copy.mkdir()
    files = [file for file in database.iterdir() if is_file(file)]
    numbers = {file: int(file.stem) for file in files if file.stem.isdecimal()}
    first_log = min((n for file, n in numbers.items() if file.suffix == ".log"), default=0)
    for file in files:
        if numbers.get(file, first_log) < first_log:
            with suppress(OSError):  # Fall back to copying if the file system has no hard links.
                os.link(file, copy / file.name)
                continue
        shutil.copyfile(file, copy / file.name)


def _iterate(db: Readable, start: bytes) -> Iterator[tuple[bytes, bytes]]:
    with open_cursor(db, fill_cache=False) as cursor:
        for key in walk(cursor, start, _END):
            yield key, cursor.value()


def _protected(db: Readable, key: bytes) -> bytes | None:
    """Read a record that starts with a CRC-32 of its key and content, and return the content."""
    value = read(db, key)
    if value is None:
        return None
    if value[:4] != zlib.crc32(key + value[4:]).to_bytes(4):
        raise StoreDamaged(f"checksum mismatch in record {key!r}")
    return value[4:]


def _fields(db: Readable, key: bytes, layout: str) -> Any:
    """Unpack a checksummed record with the struct format ``layout``, or return None if missing."""
    content = _protected(db, key)
    if content is None:
        return None
    if len(content) != struct.calcsize(layout):
        raise StoreDamaged(f"record {key!r} has a wrong length")
    return struct.unpack(layout, content)


def _decode_entry(record: bytes) -> Entry:
    try:
        return decode_entry(record)
    except DecodeError as error:
        raise StoreDamaged(str(error)) from error


def _decode_members(content: bytes) -> dict[int, MemberRecord]:
    members = {}
    offset = 0
    while offset < len(content):
        node_id, size = _MEMBER.unpack_from(content, offset)
        offset += _MEMBER.size + size
        members[node_id] = load_member(content[offset - size : offset].decode())
    return members


def _change_members(members: dict[int, MemberRecord], entry: Entry) -> None:
    """Apply the membership change in ``entry`` to ``members``.

    The entry's data is a header, the change's steps, and optionally the affected member's record.
    """
    end = _CHANGE_HEAD.size + _CHANGE_HEAD.unpack_from(entry.data)[2] * _CHANGE_STEP.size
    for kind, node_id in _CHANGE_STEP.iter_unpack(entry.data[_CHANGE_HEAD.size : end]):
        if kind == ConfChangeKind.REMOVE_NODE:
            members.pop(node_id, None)
        elif kind != ConfChangeKind.UPDATE_NODE:
            members.setdefault(node_id, MemberRecord(""))
    if entry.data[end:]:
        context = msgspec.msgpack.decode(entry.data[end:], type=_ChangeContext)
        if context.node_id in members:
            members[context.node_id] = context.member
