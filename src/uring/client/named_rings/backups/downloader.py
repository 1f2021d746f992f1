"""Reads the vnodes that a worker must load.  This runs in a child process."""

from __future__ import annotations

from uring.client.named_rings.backups.folder import read_header
from uring.client.named_rings.backups.identity import Identity
from uring.client.named_rings.backups.messages import Done, Download, Identified
from uring.client.named_rings.backups.restoring import Reader
from uring.client.named_rings.backups.scratch import Heartbeat
from uring.client.named_rings.errors import BackupError
from uring.client.named_rings.folders.swapping import Swap
from uring.client.named_rings.folders.tree import shown


class Downloader:
    def __init__(self, backup: str, root: str, identity: Identity, heartbeat: Heartbeat) -> None:
        self._backup = backup
        self._root = root
        self._identity = identity
        self._heartbeat = heartbeat
        self._reader: Reader | None = None

    def identify(self) -> Identified:
        return Identified(read_header(self._backup))

    def download(self, request: Download) -> Done:
        if self._reader is None or self._reader.backup.header != read_header(self._backup):
            self._reader = Reader(self._backup, request.ring, None)
            self._reader.on_progress = lambda size: self._heartbeat()
        header = self._reader.backup.header
        if header.id != request.order.backup:
            raise BackupError(
                f"{shown(self._backup)} is not the backup that the command has read; mount that "
                "one as this worker's backup="
            )
        if not header.lineages & request.lineages:
            raise BackupError(
                f"{shown(self._backup)} still belongs to the earlier ring; run the command with "
                "--everything again, on this very folder"
            )
        self._identity.forget_other(header)
        target = Swap(self._root, request.vnode).new_files
        self._reader.download(request.vnode, request.order, str(target))
        return Done()
