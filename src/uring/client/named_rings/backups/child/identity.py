"""Makes sure that a worker writes to its ring's backup, and begins that backup if it is new."""

from __future__ import annotations

import errno
import os
import secrets
import stat
import tempfile
from collections.abc import Callable, Collection
from contextlib import suppress
from pathlib import Path

import msgspec

from uring.client.named_rings.backups.child.claim import Claim
from uring.client.named_rings.backups.layout import (
    HEADER_NAME,
    BackupFolder,
    check_ring,
    read_header,
    writing_to,
)
from uring.client.named_rings.backups.messages import Open
from uring.client.named_rings.backups.options import MEMORY_NAME, overlap
from uring.client.named_rings.backups.records import FORMAT, Header
from uring.client.named_rings.errors import BackupError
from uring.client.named_rings.folders.tree import is_vacant, shown
from uring.core.recipes.stored_json import decode
from uring.utils.system.durable_files import STAGED_SUFFIX, replace_file, sync, sync_directory

_ID_BYTES = 8
_NO_LINKS = (errno.EPERM, errno.ENOSYS, errno.EOPNOTSUPP, errno.ENOTSUP, errno.EMLINK, errno.EXDEV)


class _Memory(Header, frozen=True, kw_only=True):
    """A copy of the header, which can replace a damaged one, and where the worker has found it."""

    folder: bytes


class Identity:
    def __init__(self, backup: str, root: str, directory: str) -> None:
        self._backup = backup
        self._root = root
        self._directory = directory
        self._memory_path = os.path.join(directory, MEMORY_NAME)
        self._claim = Claim(root)

    def open(self, request: Open) -> BackupFolder:
        """Return the ring's backup.  Raises BackupError if the folder has anything else."""
        memory = self._read_memory()
        header = read_header(self._backup)
        found = None if header is None else header.id
        if memory is None or memory.folder != os.fsencode(self._backup):
            self._check_place()
            self._check_peers(found, request.peer_ids)
        elif found != memory.id:
            raise self._lost()
        header = header or self._begin(request)
        check_ring(self._backup, header, request.ring)
        if header.size != request.size or not header.lineages & request.lineages:
            raise BackupError(
                f"{shown(self._backup)} is the backup of an earlier ring named {header.ring!r}; "
                "load it with uring ring recover --everything, or keep it for restores, and give "
                "this ring a new, empty folder"
            )
        if header.cluster != request.cluster:
            is_remembered = memory is not None and memory.id == header.id
            self._claim.check(BackupFolder(self._backup, header), request, is_remembered)
            # If two clusters do this together, the first one's next check fails.
            header = msgspec.structs.replace(header, cluster=request.cluster)
            write_header(self._backup, header, os.replace)
        current = _Memory(**msgspec.structs.asdict(header), folder=os.fsencode(self._backup))
        if memory != current:
            replace_file(self._memory_path, msgspec.json.encode(current))
        return BackupFolder(self._backup, header)

    def check(self, backup: BackupFolder) -> None:
        """Raise BackupError unless the folder still has the backup that was opened."""
        header = read_header(self._backup)
        if header is None or header.id != backup.header.id:
            raise self._lost()
        if header != backup.header:
            raise BackupError(f"another cluster has taken {shown(self._backup)} over")

    def forget_other(self, header: Header) -> None:
        """A worker that has started before its backup was mounted has begun another one."""
        memory = self._read_memory()
        if memory is not None and memory.id != header.id:
            os.unlink(self._memory_path)

    def check_links(self) -> None:
        """Raise BackupError unless the folder has hard links, before a pass stores anything."""
        with writing_to(self._backup):
            descriptor, staged = tempfile.mkstemp(STAGED_SUFFIX, ".", self._backup)
            os.close(descriptor)
            try:
                self._link(staged, staged + STAGED_SUFFIX)
                os.unlink(staged + STAGED_SUFFIX)
            finally:
                os.unlink(staged)

    def _read_memory(self) -> _Memory | None:
        with suppress(FileNotFoundError):
            return decode(_Memory, Path(self._memory_path).read_bytes())
        return None

    def _lost(self) -> BackupError:
        return BackupError(
            f"{shown(self._backup)} no longer has this ring's backup; check that it is mounted.  "
            f"To begin a new backup there, empty it, and delete {shown(self._memory_path)} on "
            "each worker"
        )

    def _check_place(self) -> None:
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
                "mount the same folder on all of them"
            )

    def _begin(self, request: Open) -> Header:
        if is_vacant(self._backup):
            new_id = secrets.token_hex(_ID_BYTES)
            header = Header(
                FORMAT, new_id, request.ring, request.size, request.lineages, request.cluster
            )
            write_header(self._backup, header, self._link)
        found = read_header(self._backup)  # another worker may have been faster
        if found is None:
            raise BackupError(
                f"{shown(self._backup)} has files, but no {HEADER_NAME}; a new backup needs an "
                "empty folder"
            )
        return found

    def _link(self, source: str, target: str) -> None:
        try:
            os.link(source, target)
        except FileExistsError:
            pass
        except OSError as error:
            if error.errno not in _NO_LINKS:
                raise
            raise BackupError(
                f"{shown(self._backup)} has no hard links ({error.strerror}); use a file system "
                "that has them, such as NFS or ext4"
            ) from error


def write_header(backup: str, header: Header, publish: Callable[[str, str], None]) -> None:
    with writing_to(backup):
        descriptor, staged = tempfile.mkstemp(STAGED_SUFFIX, ".", backup)
        try:
            with open(descriptor, "wb") as file:
                with suppress(OSError):  # a command may run as root, unlike the workers
                    previous = os.stat(os.path.join(backup, HEADER_NAME))
                    os.fchmod(descriptor, stat.S_IMODE(previous.st_mode))
                    os.fchown(descriptor, previous.st_uid, previous.st_gid)
                file.write(msgspec.json.encode(header))
                file.flush()
                sync(descriptor)
            publish(staged, os.path.join(backup, HEADER_NAME))
        finally:
            Path(staged).unlink(missing_ok=True)
        sync_directory(backup)
