"""Makes sure that a worker writes to its ring's backup, and begins that backup if it is new."""

from __future__ import annotations

import os
import secrets
import shlex
from collections.abc import Callable, Collection
from contextlib import suppress
from pathlib import Path

import msgspec

from uring.client.named_rings.backups.child.claim import Claim
from uring.client.named_rings.backups.child.sequence import KEEP_ADVICE, LOAD_ADVICE
from uring.client.named_rings.backups.layout import (
    HEADER_NAME,
    BackupFolder,
    check_ring,
    read_header,
    write_header,
)
from uring.client.named_rings.backups.messages import Open
from uring.client.named_rings.backups.options import MEMORY_NAME, overlap
from uring.client.named_rings.backups.records import FORMAT, Header
from uring.client.named_rings.backups.stores.base import Store
from uring.client.named_rings.errors import BackupError, CopiedDisk
from uring.client.named_rings.folders.replacement import reload_command
from uring.client.named_rings.folders.tree import is_incidental, shown
from uring.core.recipes.stored_json import decode
from uring.utils.system.durable_files import replace_file

_ID_BYTES = 8


class _Memory(Header, frozen=True, kw_only=True):
    """A copy of the header, which can replace a damaged one, and where the worker has found it."""

    folder: bytes


class Identity:
    def __init__(self, store: Store, root: str, directory: str) -> None:
        self._store = store
        self._backup = store.location
        self._root = root
        self._directory = directory
        self._memory_path = os.path.join(directory, MEMORY_NAME)
        self._claim = Claim(root)

    def open(self, request: Open, check_disk: Callable[[BackupFolder, Open], None]) -> BackupFolder:
        """Return the ring's backup.  Raises BackupError if the store has anything else.

        ``check_disk`` is called before the claim moves, which an outdated copy must not cause.
        """
        memory = self._read_memory()
        header = read_header(self._store)
        found = None if header is None else header.id
        if memory is None or memory.folder != os.fsencode(self._backup):
            self._check_place()
            self._check_peers(found, request.peer_ids)
        elif found != memory.id:
            is_of_this_ring = header is not None and header.lineages & request.lineages
            raise self._begun_again(request) if is_of_this_ring else self._lost()
        header = header or self._begin(request)
        check_ring(self._backup, header, request.ring)
        if header.size != request.size or not header.lineages & request.lineages:
            raise BackupError(
                f"{shown(self._backup)} is the backup of an earlier ring named {header.ring!r}; "
                "load it with uring ring recover --everything, or keep it for restores, and give "
                "this ring a new, empty folder or prefix"
            )
        if is_foreign := header.cluster != request.cluster:
            is_remembered = memory is not None and memory.id == header.id
            self._claim.check(BackupFolder(self._store, header), request, is_remembered)
        check_disk(BackupFolder(self._store, header), request)
        if is_foreign:
            # If two clusters do this together, the first one's next check fails.
            header = msgspec.structs.replace(header, cluster=request.cluster)
            write_header(self._store, header)
        current = _Memory(**msgspec.structs.asdict(header), folder=os.fsencode(self._backup))
        if memory != current:
            replace_file(self._memory_path, msgspec.json.encode(current))
        return BackupFolder(self._store, header)

    def check(self, backup: BackupFolder) -> None:
        """Raise BackupError unless the store still has the backup that was opened."""
        header = read_header(self._store)
        if header is None or header.id != backup.header.id:
            raise self._lost()
        if header != backup.header:
            raise BackupError(f"another cluster has taken {shown(self._backup)} over")

    def forget_other(self, header: Header) -> None:
        """A worker that has started before its backup was mounted has begun another one."""
        memory = self._read_memory()
        if memory is not None and memory.id != header.id:
            os.unlink(self._memory_path)

    def _read_memory(self) -> _Memory | None:
        with suppress(FileNotFoundError):
            return decode(_Memory, Path(self._memory_path).read_bytes())
        return None

    def _lost(self) -> BackupError:
        return BackupError(
            f"{shown(self._backup)} no longer has this ring's backup; {self._store.advice}.  "
            f"To begin a new backup there, empty it, and delete {shown(self._memory_path)} on "
            "each worker"
        )

    def _begun_again(self, request: Open) -> CopiedDisk:
        """The backup may have the only copy of later writes, so nobody must be told to empty it."""
        forget = shlex.join(["rm", self._memory_path])
        places = self._backup, self._root, self._directory
        remembered_at = os.path.getmtime(self._memory_path)
        load = reload_command(request.ring, request.worker, *places, remembered_at)
        return CopiedDisk(
            f"{shown(self._backup)} has another backup of this ring than the one that it has "
            f"written to; {self._store.advice}.  If it is the right one, the backup was begun "
            "again, and this disk may be a snapshot from before that.  The worker keeps serving, "
            "but neither backs its vnodes up nor hands them over until you choose",
            [f"{forget}  # {KEEP_ADVICE}", f"{load} && {forget}  # {LOAD_ADVICE}"],
        )

    def _check_place(self) -> None:
        if self._store.is_remote:
            return
        backup = os.path.realpath(self._backup)
        for own in (self._root, self._directory):
            if overlap(backup, os.path.realpath(own)):
                raise BackupError(
                    f"{shown(self._backup)} and {shown(own)} must not contain each other; put the "
                    "backup on another disk"
                )

    def _check_peers(self, found: str | None, peer_ids: Collection[str]) -> None:
        if peer_ids and found not in peer_ids:
            raise BackupError(
                f"{shown(self._backup)} does not have the backup that the other workers write to; "
                f"{self._store.advice}, and that all of them have the same backup="
            )

    def _begin(self, request: Open) -> Header:
        if all(map(is_incidental, self._store.list())):
            self._store.check_publishing()
            new_id = secrets.token_hex(_ID_BYTES)
            header = Header(
                FORMAT, new_id, request.ring, request.size, request.lineages, request.cluster
            )
            self._store.create(HEADER_NAME, msgspec.json.encode(header))
        found = read_header(self._store)  # another worker may have been faster
        if found is None:
            raise BackupError(
                f"{shown(self._backup)} has files, but no {HEADER_NAME}; a new backup needs an "
                "empty folder or prefix"
            )
        return found
