"""Reads the vnodes that a worker must load.  This runs in a child process."""

from __future__ import annotations

import time

from uring.client.named_rings.backups.child.identity import Identity
from uring.client.named_rings.backups.child.scratch import Heartbeat
from uring.client.named_rings.backups.layout import read_header
from uring.client.named_rings.backups.messages import Done, Download, Identified
from uring.client.named_rings.backups.reading.restoring import Reader
from uring.client.named_rings.backups.records import Header
from uring.client.named_rings.errors import BackupError
from uring.client.named_rings.folders.swapping import Swap
from uring.client.named_rings.folders.tree import shown

_TAKEOVER_POLLS = 40
_POLL_SECONDS = 0.05


class Downloader:
    def __init__(self, backup: str, root: str, identity: Identity, heartbeat: Heartbeat) -> None:
        self._backup = backup
        self._root = root
        self._identity = identity
        self._heartbeat = heartbeat
        self._reader: Reader | None = None
        self._polls_left = _TAKEOVER_POLLS

    def identify(self) -> Identified:
        return Identified(read_header(self._backup))

    def download(self, request: Download) -> Done:
        found = self._read_header(request)
        if self._reader is None or self._reader.backup.header != found:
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

    def _read_header(self, request: Download) -> Header | None:
        """With --everything, the command takes the backup over just after its orders."""
        while True:
            header = read_header(self._backup)
            if header is None or header.lineages & request.lineages or not self._polls_left:
                return header
            self._polls_left -= 1
            time.sleep(_POLL_SECONDS)
