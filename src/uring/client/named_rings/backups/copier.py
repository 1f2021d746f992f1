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
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from uring.client.named_rings.backups.child.backup_clock import BackupClock
from uring.client.named_rings.backups.child.capture import Capture
from uring.client.named_rings.backups.child.databases import LastResort
from uring.client.named_rings.backups.child.downloader import Downloader
from uring.client.named_rings.backups.child.draft import Draft
from uring.client.named_rings.backups.child.identity import Identity
from uring.client.named_rings.backups.child.pruning import Pruner
from uring.client.named_rings.backups.child.scratch import HEARTBEAT_SECONDS, Heartbeat, Scratch
from uring.client.named_rings.backups.layout import (
    BackupFolder,
    VnodeFolder,
    complete_at,
    passes_of,
)
from uring.client.named_rings.backups.messages import (
    Done,
    Download,
    Failed,
    Identify,
    Locking,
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
from uring.client.named_rings.backups.reading.history import describe_damage
from uring.client.named_rings.backups.records import Manifest, Owner, Pass, Progress
from uring.client.named_rings.errors import BackupError, DamagedBackup
from uring.utils.system.descriptors import close_inherited
from uring.utils.system.durable_files import sync_directory

SCRATCH_NAME = "backup-scratch"
"""The folder in the worker's directory where copies wait until they are stored."""
PARENT_CHECK_SECONDS = 0.2
PROGRESS_SECONDS = 10.0
"""How often a long pass shows other clusters that the backup is in use."""


class _Vnode(NamedTuple):
    """What the child remembers of a vnode for as long as the same ownership lasts."""

    owner: Owner
    pruner: Pruner
    last_resort: LastResort


class Copier:
    # These are set by :class:`Open`, which begins each round.
    _opening: Open
    _backup: BackupFolder
    _clock: BackupClock

    def __init__(
        self,
        root: str,
        directory: str,
        backup: str,
        keep: float,
        heartbeat: Heartbeat,
        on_last_resort: Callable[[str], None],
    ) -> None:
        self._root = root
        self._keep = keep
        self._send_heartbeat = heartbeat
        self._on_last_resort = on_last_resort
        self._identity = Identity(backup, root, directory)
        self._downloader = Downloader(backup, root, self._identity, heartbeat)
        self._scratch = Scratch(os.path.join(directory, SCRATCH_NAME), self._heartbeat)
        self._id = ""
        self._has_links = False
        self._staged: Draft | None = None
        self._vnodes: dict[int, _Vnode] = {}
        self._progress_due_at = math.inf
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
                case Identify():
                    return self._downloader.identify()
                case Download():
                    return self._downloader.download(request)
        except (BackupError, OSError) as error:
            return Failed(str(error))
        finally:
            if staged is not None:
                staged.discard()

    def _open(self, request: Open) -> Opened:
        self._backup = self._identity.open(request)
        self._opening = request
        self._progress_due_at = time.monotonic() + PROGRESS_SECONDS
        self._scratch.clear()  # a killed child leaves its copies
        progress = self._backup.read_progress()[0]
        if self._backup.header.id != self._id:
            self._id = self._backup.header.id
            self._clock = BackupClock(progress)
            self._vnodes = {}
        self._clock.catch_up(progress)
        times = {}
        for vnode in request.unknown:
            folder = self._backup.vnode(vnode)
            with suppress(DamagedBackup, OSError):  # if it matters, the vnode's pass says so
                manifest = folder.read_manifest(folder.list().newest)
                if (found := complete_at(manifest, passes_of(vnode, progress))) is not None:
                    times[vnode] = found
            self._heartbeat()
        return Opened(self._id, times, self._is_local())

    def _is_local(self) -> bool:
        with suppress(OSError):  # a pass explains a lost root better
            return os.stat(self._backup.path).st_dev == os.stat(self._root).st_dev
        return False

    def _stage(self, request: Stage) -> Staged:
        self._identity.check(self._backup)
        folder = self._backup.vnode(request.vnode)
        vnode = self._recall(folder, request.owner)
        # These come first, because they may be what makes room in a full backup.
        if vnode.pruner.is_due:
            self._prune(folder)
        draft = Draft(folder, self._heartbeat)
        if not self._has_links:
            self._identity.check_links()
            self._has_links = True
        if draft.damage:
            self._warning = self._warning or draft.damage
            vnode.pruner.forget()
        try:
            return self._capture(request, draft, vnode.last_resort)
        except BackupError:
            if draft.has_orphans:
                self._repeat_newest(folder)
            raise
        finally:
            self._scratch.clear()
            if self._staged is None:
                draft.discard()

    def _recall(self, folder: VnodeFolder, owner: Owner) -> _Vnode:
        known = self._vnodes.get(folder.vnode)
        if known is None or known.owner != owner:
            self._vnodes[folder.vnode] = _Vnode(
                owner,
                Pruner(folder, self._keep, self._clock, self._heartbeat),
                LastResort(lambda name: self._on_last_resort(f"{folder.vnode}/{name}")),
            )
        return self._vnodes[folder.vnode]

    def _capture(self, request: Stage, draft: Draft, last_resort: LastResort) -> Staged:
        source = os.path.join(self._root, str(request.vnode))
        patterns = self._opening.patterns
        manifest = Capture(source, request, patterns, draft, self._scratch, last_resort).run()
        if draft.previous is not None and _is_same(manifest, draft.previous):
            draft.check_newest(draft.previous.number)
            return self._describe(draft.previous, is_new=False)
        draft.stage(replace(manifest, lag=self._clock.lag()))
        self._staged = draft
        return self._describe(manifest, is_new=True)

    def _repeat_newest(self, folder: VnodeFolder) -> None:
        """Use up a killed pass's number, so that pruning can free the space of its chunks.

        That changes no file of the backup, so it is safe even after the ownership has ended.
        """
        draft = Draft(folder, self._heartbeat)
        if (newest := draft.previous) is not None:
            passes = passes_of(folder.vnode, self._backup.read_progress()[0])
            known = complete_at(newest, passes)
            draft.stage(replace(newest, number=draft.number, complete_at=known))
            self._publish(draft)

    def _describe(self, manifest: Manifest, is_new: bool) -> Staged:
        stale = (f"{name} cannot be copied: {reason}" for name, reason in manifest.stale.items())
        # The backup's real path could make the text too long for a report.
        damage = describe_damage(manifest.damaged, self._opening.ring, "BACKUP", manifest.vnode)
        return Staged(manifest.number, is_new, next(stale, ""), next(damage, ""))

    def _publish(self, draft: Draft) -> Done:
        self._identity.check(self._backup)
        self._vnodes[draft.folder.vnode].pruner.note_manifest(draft.number)
        draft.publish()
        self._prune(draft.folder)
        return Done()

    def _prune(self, folder: VnodeFolder) -> None:
        with suppress(FileNotFoundError):
            sync_directory(folder.path)  # the last child may have died before syncing its manifest
        try:
            self._vnodes[folder.vnode].pruner.prune()
        except FileNotFoundError:
            pass  # another worker is pruning it
        except OSError as error:
            self._warning = f"old manifests and chunks cannot be deleted: {error}"

    def _heartbeat(self, holds_database: bool = False) -> None:
        self._send_heartbeat(holds_database)
        # The backup's folder could hang while writers wait for the database.
        if not holds_database and time.monotonic() >= self._progress_due_at:
            with suppress(BackupError, OSError):  # pruning must still be able to free a full disk
                self._write_progress({})

    def _write_progress(self, passes: dict[int, Pass]) -> None:
        opening = self._opening
        self._progress_due_at = time.monotonic() + PROGRESS_SECONDS
        self._identity.check(self._backup)
        lag = self._clock.lag()
        progress = Progress(self._id, opening.worker, passes, opening.interval, time.time(), lag)
        self._backup.add_progress(progress)

    def _store_progress(self, request: StoreProgress) -> Done:
        self._write_progress(request.passes)
        warning = self._warning
        self._warning = ""
        return Done(warning)


def _is_same(manifest: Manifest, previous: Manifest) -> bool:
    """A new lease always publishes, so that what an earlier process has staged can never be."""
    if (manifest.owner, manifest.stale) != (previous.owner, previous.stale):
        return False
    return manifest.entries == previous.entries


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
    close_inherited()  # such as the server's listening sockets
    threading.Thread(target=_exit_with, args=[int(parent)], daemon=True).start()
    decoder: msgspec.json.Decoder[Request] = msgspec.json.Decoder(Request)
    with suppress(ConnectionError), socket.socket(fileno=os.dup(0)) as worker:
        worker.setblocking(True)
        copier = Copier(
            root,
            directory,
            backup,
            float(keep),
            _Heartbeat(worker.sendall),
            lambda path: worker.sendall(Locking(path).encode()),
        )
        for line in worker.makefile("rb"):
            worker.sendall(copier.answer(decoder.decode(line)).encode())


if __name__ == "__main__":
    main(*sys.argv[1:])
