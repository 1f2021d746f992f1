"""The child process, which does all of the backup's file operations for its worker.

Its arguments are the worker's process ID, the root, the directory, the backup's folder and
``backup_keep``.  Its standard input is a socket to the worker.
"""

from __future__ import annotations

import math
import os
import socket
import sys
import threading
import time
from collections.abc import Callable
from contextlib import suppress

import msgspec

from uring.client.named_rings.backups.capture import Capture
from uring.client.named_rings.backups.draft import Draft
from uring.client.named_rings.backups.folder import BackupFolder, VnodeFolder, complete_at
from uring.client.named_rings.backups.identity import Identity
from uring.client.named_rings.backups.live_files import Heartbeat, Scratch
from uring.client.named_rings.backups.messages import (
    Done,
    Failed,
    Open,
    Opened,
    Publish,
    Reply,
    Request,
    Stage,
    Staged,
    StoreProgress,
    Working,
)
from uring.client.named_rings.backups.pruning import prune
from uring.client.named_rings.backups.records import Manifest
from uring.client.named_rings.directory.state_file import sync_directory
from uring.client.named_rings.errors import BackupError, DamagedBackup

SCRATCH_NAME = "backup-scratch"
"""The folder in the worker's directory where copies wait until they are stored."""
HEARTBEAT_SECONDS = 0.25
PARENT_CHECK_SECONDS = 0.2


class Copier:
    _backup: BackupFolder
    """Set by the first request, which is always :class:`Open`."""

    def __init__(
        self, root: str, directory: str, backup: str, keep: float, heartbeat: Heartbeat
    ) -> None:
        self._root = root
        self._keep = keep
        self._heartbeat = heartbeat
        self._identity = Identity(backup, root, directory)
        self._scratch = Scratch(os.path.join(directory, SCRATCH_NAME), heartbeat)
        self._has_links = False
        self._staged: Draft | None = None
        self._prune_at: dict[int, float] = {}
        self._warning = ""
        """A fault that has not failed a pass.  The worker gets it with the next progress."""

    def answer(self, request: Request) -> Reply:
        staged = self._staged
        self._staged = None
        try:
            match request:
                case Open():
                    return self._open(request)
                case Stage():
                    return self._stage(request)
                case Publish():
                    assert staged is not None
                    return self._publish(staged)
                case StoreProgress():
                    return self._store_progress(request)
        except (BackupError, OSError) as error:
            return Failed(str(error))
        finally:
            if staged is not None:
                staged.discard()

    def _open(self, request: Open) -> Opened:
        self._backup = self._identity.open(request)
        passes = self._backup.read_passes()[0] if request.unknown else {}
        times = {}
        for vnode in request.unknown:
            folder = self._backup.vnode(vnode)
            with suppress(DamagedBackup, OSError):  # if it matters, the vnode's pass says so
                manifest = folder.read_manifest(folder.list().newest)
                if (found := complete_at(manifest, passes.get(vnode, ()))) is not None:
                    times[vnode] = found
            self._heartbeat()
        return Opened(self._backup.header.id, times)

    def _stage(self, request: Stage) -> Staged:
        self._identity.check(self._backup)
        folder = self._backup.vnode(request.vnode)
        # This comes first, because it may be what makes room in a full backup.
        if time.time() >= self._prune_at.get(request.vnode, -math.inf):
            self._prune(folder)
        if not self._has_links:
            self._identity.check_links()
            self._has_links = True
        draft = Draft(folder, self._heartbeat)
        self._warning = self._warning or draft.damage
        try:
            source = os.path.join(self._root, str(request.vnode))
            manifest = Capture(source, request, draft, self._scratch).run()
            if draft.previous is not None and _is_same(manifest, draft.previous):
                draft.check_newest(draft.previous.number)
                return Staged(draft.previous.number, False, _describe_stale(manifest))
            draft.stage(manifest)
            self._staged = draft
            return Staged(manifest.number, True, _describe_stale(manifest))
        finally:
            self._scratch.clear()
            if self._staged is None:
                draft.discard()

    def _publish(self, draft: Draft) -> Done:
        self._prune_at.pop(draft.folder.vnode, None)
        draft.publish()
        self._prune(draft.folder)
        return Done()

    def _prune(self, folder: VnodeFolder) -> None:
        with suppress(FileNotFoundError):
            sync_directory(folder.path)  # the last child may have died before syncing its manifest
        try:
            self._prune_at[folder.vnode] = prune(folder, self._keep, time.time(), self._heartbeat)
        except FileNotFoundError:
            pass  # another worker is pruning it
        except OSError as error:
            self._warning = f"old manifests and chunks cannot be deleted: {error}"

    def _store_progress(self, request: StoreProgress) -> Done:
        self._identity.check(self._backup)
        self._backup.add_passes(request.worker, request.passes)
        warning = self._warning
        self._warning = ""
        return Done(warning)


def _is_same(manifest: Manifest, previous: Manifest) -> bool:
    """A new lease always publishes, so that what an earlier process has staged can never be."""
    if (manifest.owner, manifest.stale) != (previous.owner, previous.stale):
        return False
    return manifest.entries == previous.entries


def _describe_stale(manifest: Manifest) -> str:
    first = next(iter(manifest.stale.items()), None)
    return "" if first is None else f"{first[0]} cannot be copied: {first[1]}"


class _Heartbeat:
    def __init__(self, send: Callable[[bytes], None]) -> None:
        self._send = send
        self._holds_database = False
        self._due_at = -math.inf

    def __call__(self, holds_database: bool = False) -> None:
        now = time.monotonic()
        if holds_database != self._holds_database or now >= self._due_at:
            self._holds_database = holds_database
            self._due_at = now + HEARTBEAT_SECONDS
            self._send(Working(holds_database).encode())


def _exit_with(parent: int) -> None:
    """The socket is not enough: a pass does not read it, and the worker's forks keep it open."""
    while os.getppid() == parent:
        time.sleep(PARENT_CHECK_SECONDS)
    os._exit(0)


def main(parent: str, root: str, directory: str, backup: str, keep: str) -> None:
    os.closerange(3, max(os.sysconf("SC_OPEN_MAX"), 3))  # such as the server's listening sockets
    threading.Thread(target=_exit_with, args=[int(parent)], daemon=True).start()
    decoder: msgspec.json.Decoder[Request] = msgspec.json.Decoder(Request)
    with suppress(ConnectionError), socket.socket(fileno=os.dup(0)) as worker:
        worker.setblocking(True)
        copier = Copier(root, directory, backup, float(keep), _Heartbeat(worker.sendall))
        for line in worker.makefile("rb"):
            worker.sendall(copier.answer(decoder.decode(line)).encode())


if __name__ == "__main__":
    main(*sys.argv[1:])
