"""The child process, which does all of the backup's file operations for its worker.

Its arguments are the worker's process ID, the root, the directory, the backup's location and
``backup_keep``.  Its standard input is a socket to the worker.
"""

import math
import os
import socket
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from functools import partial

import msgspec
from msgspec.structs import replace

from uring.client.named_rings.errors import BackupError, BucketError, CopiedDisk, LoadRefused, shown
from uring.client.ring_files.backups.child_process.capture import Capture
from uring.client.ring_files.backups.child_process.downloading import Downloader
from uring.client.ring_files.backups.child_process.identity import Identity, Sequence
from uring.client.ring_files.backups.child_process.idle_vnodes import IdleCheck, Settings
from uring.client.ring_files.backups.child_process.manifests import (
    LatestManifestCache,
    ManifestWriter,
    OwnedVnode,
)
from uring.client.ring_files.backups.child_process.pruning import (
    BackupClock,
    Pruner,
    give_up_oldest_day,
)
from uring.client.ring_files.backups.child_process.scratch import (
    HEARTBEAT_SECONDS,
    Heartbeat,
    Scratch,
)
from uring.client.ring_files.backups.child_process.sqlite_copies import LastResort
from uring.client.ring_files.backups.child_process.sqlite_mirrors import Mirrors
from uring.client.ring_files.backups.shared.format import (
    PROGRESS_SECONDS,
    BackupFolder,
    Manifest,
    Owner,
    Pass,
    Progress,
    complete_at,
    passes_of,
    path_of,
)
from uring.client.ring_files.backups.shared.location import open_store
from uring.client.ring_files.backups.shared.messages import (
    CheckUnlocked,
    Done,
    Download,
    Failed,
    Flush,
    Identify,
    Locking,
    Open,
    Opened,
    Publish,
    Published,
    Reply,
    Request,
    Stage,
    Staged,
    StoreProgress,
    Working,
)
from uring.client.ring_files.backups.shared.options import MIRRORS_NAME
from uring.client.ring_files.backups.shared.restoring import describe_damage
from uring.client.ring_files.folders.space import add_cache
from uring.core.recipes.rings.advice import ring_command
from uring.utils.system.descriptors import close_inherited
from uring.utils.system.file_locks import find_lock_holder

SCRATCH_NAME = "backup-scratch"
PARENT_CHECK_SECONDS = 0.2
ROOM_SECONDS = 600.0
"""After a full backup had no old states to delete, how long to wait before looking again."""
_ABSENT_NAME = ".absent"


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
        keep: float | None,
        heartbeat: Heartbeat,
        on_last_resort: Callable[[str], None],
    ) -> None:
        self._root = root
        self._keep = keep
        self._send_heartbeat = heartbeat
        self._on_last_resort = on_last_resort
        self._thread = threading.current_thread()
        self._store = open_store(backup, self._heartbeat)
        self._identity = Identity(self._store, root, directory)
        self._sequence = Sequence(root, directory)
        self._downloader = Downloader(self._store, root, self._identity)
        self._scratch = Scratch(os.path.join(directory, SCRATCH_NAME), self._heartbeat)
        mirrors = os.path.join(directory, MIRRORS_NAME)
        add_cache(mirrors)
        self._mirrors = Mirrors(mirrors, self._scratch)
        self._id = ""
        self._staged: ManifestWriter | None = None
        self._vnodes: dict[int, OwnedVnode] = {}
        self._idle_checks: dict[int, IdleCheck] = {}
        self._publishing: dict[int, Future[None]] = {}
        self._progress: list[Progress] = []
        self._progress_read_at = -math.inf
        self._progress_due_at = math.inf
        self._stored_number = 0
        self._seeks_room_at = -math.inf
        self._doubts_deleting = True
        self._warning = ""
        """An error that did not make a pass fail, and has yet to be sent to the worker."""

    def answer(self, request: Request) -> Reply:
        staged = self._staged
        self._staged = None
        if staged is not None and not isinstance(request, Publish):
            staged.discard()
        try:
            match request:
                case Open():
                    return self._open(request)
                case Stage():
                    return self._making_room(partial(self._stage, request))
                case Publish():
                    assert staged is not None
                    return self._publish(staged)
                case Flush():
                    return self._collect(list(self._publishing))
                case StoreProgress():
                    return self._making_room(partial(self._store_progress, request))
                case Identify():
                    return self._downloader.identify()
                case Download():
                    return self._downloader.download(request)
                case CheckUnlocked():
                    return self._check_unlocked(request)
        except CopiedDisk as error:
            return Failed(str(error), error.steps)
        except (BackupError, OSError) as error:
            return Failed(str(error), is_refusal=isinstance(error, LoadRefused))

    def _check_unlocked(self, request: CheckUnlocked) -> Done:
        for name in request.names:
            path = os.path.join(self._folder_of(request.vnode), path_of(name))
            if (holder := find_lock_holder(path)) is not None:
                process = f"process {holder}" if holder > 0 else "a process"
                raise BackupError(
                    f"{process} has a lock on {shown(path)}, and would keep using the replaced "
                    "file; close its connection, or stop it"
                )
            self._heartbeat()
        return Done()

    def _open(self, request: Open) -> Opened:
        self._progress_due_at = math.inf
        self._mirrors.begin_round(map(self._folder_of, request.owners), request.interval)
        self._backup = self._open_backup(request)
        self._opening = request
        self._scratch.clear()  # a killed child leaves its copies
        is_new = self._backup.header.id != self._id
        is_outdated = time.monotonic() >= self._progress_read_at + self._store.remember_seconds
        if is_new or is_outdated or request.unknown:
            self._progress = self._backup.read_progress()[0]
            self._progress_read_at = time.monotonic()
        if is_new:
            self._clock = BackupClock(self._progress)
            if self._store.is_remote:  # in a folder, pruning may have to make room first
                self._making_room(self._store.check_publishing)
            self._id = self._backup.header.id
            self._vnodes = {}
        self._clock.catch_up(self._progress)
        if is_new:  # another copy of this disk must find out before the first pass
            self._try_writing_progress()
        self._progress_due_at = time.monotonic() + PROGRESS_SECONDS
        return Opened(
            self._id,
            self._look_up(request),
            self._is_local(),
            self._try_deleting(),
            self._sequence_of(request.peer),
            self._find_unchanged(request),
        )

    def _find_unchanged(self, request: Open) -> dict[int, int]:
        unchanged = {}
        for vnode, mapped in request.may_skip.items():
            self._recall(vnode, request.owners[vnode])
            check = self._idle_checks[vnode]
            if check.is_idle(self._settings_of(mapped)):
                unchanged[vnode] = check.number
        return unchanged

    def _settings_of(self, mapped: list[str]) -> Settings:
        return Settings(self._opening.patterns.exclude, mapped, self._sequence.adopted_at)

    def _open_backup(self, request: Open) -> BackupFolder:
        try:
            return self._identity.open(request, self._sequence.open)
        except BackupError as error:
            if not isinstance(error, BucketError):  # another cluster may be writing to it
                self._id = ""
            raise

    def _sequence_of(self, peer: str) -> int | None:
        with suppress(BackupError, OSError):  # this worker's own backup may work all the same
            if peer:
                record = self._backup.progress_of(peer)
                return 0 if record is None else record.sequence
        return None

    def _try_deleting(self) -> str:
        """Test whether a bucket allows the deletions that pruning needs.  Return why not, or ""."""
        if self._doubts_deleting and self._store.is_remote:
            try:
                self._store.delete(_ABSENT_NAME)
            except BucketError as error:
                return "" if error.is_temporary else str(error)
        self._doubts_deleting = False
        return ""

    def _look_up(self, request: Open) -> dict[int, float]:
        """Return the time up to which each vnode of ``request.unknown`` is backed up, if known.

        With a bucket, this also caches the newest manifest of every served vnode.
        """
        caches = {
            vnode: LatestManifestCache(self._backup.vnode(vnode)) for vnode in request.unknown
        }
        for vnode, owner in request.owners.items() if self._store.is_remote else ():
            cache = self._recall(vnode, owner).cache
            if vnode in self._publishing:
                caches.pop(vnode, None)
            elif vnode in caches or not cache.is_valid:
                caches[vnode] = cache

        def time_of(vnode: int) -> float | None:
            with suppress(BackupError, OSError):  # if it matters, the vnode's pass says so
                if (newest := caches[vnode].read().manifest) is not None:
                    return complete_at(newest, passes_of(vnode, self._progress))
            return None

        times = dict(zip(caches, self._store.tasks.map(time_of, caches), strict=True))
        return {it: found for it in request.unknown if (found := times.get(it)) is not None}

    def _is_local(self) -> bool:
        with suppress(OSError):  # a URL is no path, and a pass explains a lost root better
            return os.stat(self._backup.path).st_dev == os.stat(self._root).st_dev
        return False

    def _stage(self, request: Stage) -> Staged:
        assert request.vnode not in self._publishing
        vnode = self._recall(request.vnode, request.owner)
        idle_check = self._idle_checks[request.vnode]
        idle_check.begin_pass()
        writer = vnode.begin_manifest()
        try:
            manifest, is_new = self._capture(request, writer, vnode)
            idle_check.end_pass(manifest, is_new, self._settings_of(request.mapped))
            return self._describe(manifest, is_new)
        except BackupError:
            vnode.clean_up(writer)
            raise
        finally:
            self._scratch.clear()
            if self._staged is None:
                writer.discard()

    def _recall(self, vnode: int, owner: Owner) -> OwnedVnode:
        known = self._vnodes.get(vnode)
        if known is None or known.owner != owner:
            folder = self._backup.vnode(vnode)
            self._vnodes[vnode] = OwnedVnode(
                folder,
                owner,
                Pruner(folder, self._keep, self._clock),
                LastResort(lambda name: self._on_last_resort(f"{vnode}/{name}")),
                lambda: self._identity.check(self._backup),
                self._sequence.check,
                self._warn,
            )
            self._idle_checks[vnode] = IdleCheck(
                self._folder_of(vnode), vnode, self._vnodes[vnode], self._store, self._heartbeat
            )
        return self._vnodes[vnode]

    def _capture(
        self, request: Stage, writer: ManifestWriter, vnode: OwnedVnode
    ) -> tuple[Manifest, bool]:
        """Copy a vnode's changes.  Return its current manifest, and whether that is a new one."""
        capture = Capture(
            self._folder_of(request.vnode),
            request,
            self._opening.patterns,
            writer,
            self._scratch,
            self._mirrors,
            vnode.last_resort,
            self._sequence.adopted_at,
        )
        if capture.replaces_other_disk:
            self._sequence.note_replaced_files()
        manifest = capture.run()
        if writer.previous is None or _must_publish(request, manifest, writer.previous):
            writer.stage(replace(manifest, lag=self._clock.lag()))
        elif writer.has_retired and vnode.may_prune:
            writer.stage_again(writer.previous, manifest.complete_at)
        else:
            writer.check_latest()
            return writer.previous, False
        self._staged = writer
        return manifest, True

    def _folder_of(self, vnode: int) -> str:
        return os.path.join(self._root, str(vnode))

    def _describe(self, manifest: Manifest, is_new: bool) -> Staged:
        stale = (f"{name} cannot be copied: {reason}" for name, reason in manifest.stale.items())
        return Staged(manifest.number, is_new, next(stale, ""), self._describe_damage(manifest))

    def _describe_damage(self, manifest: Manifest) -> str:
        for name, damage in manifest.damaged.items():
            # The backup's real path could make the text too long for a report.
            options = "BACKUP", "--check", "--vnode", str(manifest.vnode)
            command = ring_command("restore", self._opening.ring, *options)
            advice = f"for 30 days, this names its last good state: {command}"
            return describe_damage(name, damage, advice)
        return ""

    def _publish(self, writer: ManifestWriter) -> Published:
        """Start publishing a manifest.  Return the results of those that have finished by now."""
        vnode = writer.folder.vnode
        publish = partial(self._vnodes[vnode].publish, writer)
        self._publishing[vnode] = self._store.tasks.submit(publish)
        return self._collect([it for it, future in self._publishing.items() if future.done()])

    def _collect(self, vnodes: list[int]) -> Published:
        outcomes = dict.fromkeys(vnodes, "")
        is_full = False
        for vnode in vnodes:
            try:
                self._store.tasks.result(self._publishing.pop(vnode))
            except (BackupError, OSError) as error:
                outcomes[vnode] = str(error) or repr(error)
                is_full |= isinstance(error, BackupError) and error.is_full
        if is_full:  # for the next round
            with suppress(BackupError, OSError):
                self._make_room()
        return Published(outcomes)

    def _making_room[T](self, write: Callable[[], T]) -> T:
        while True:
            try:
                return write()
            except BackupError as error:
                if not (error.is_full and self._make_room()):
                    raise

    def _make_room(self) -> bool:
        if time.monotonic() < self._seeks_room_at:
            return False
        self._identity.check(self._backup)
        self._sequence.check()
        if not give_up_oldest_day(self._backup, self._clock):
            self._seeks_room_at = time.monotonic() + ROOM_SECONDS
            return False
        self._warn("the backup is full, so its oldest daily states were deleted; add space")
        return True

    def _warn(self, text: str) -> None:
        self._warning = self._warning or text
        self._doubts_deleting = True

    def _heartbeat(self, holds_database: bool = False) -> None:
        if threading.current_thread() is not self._thread:  # only that one may talk to the worker
            return
        self._send_heartbeat(holds_database)
        # The backup's folder could hang while writers wait for the database.
        if not holds_database and time.monotonic() >= self._progress_due_at:
            self._try_writing_progress()
            self._progress_due_at = time.monotonic() + PROGRESS_SECONDS
            self._send_heartbeat()

    def _try_writing_progress(self) -> None:
        with suppress(BackupError, OSError):  # pruning must still be able to free a full disk
            self._write_progress({})

    def _write_progress(self, passes: dict[int, Pass]) -> int:
        """Write the worker's progress record, and return its sequence number."""
        opening = self._opening
        self._progress_due_at = time.monotonic() + PROGRESS_SECONDS
        self._identity.check(self._backup)
        previous = self._backup.progress_of(opening.worker)
        if previous is None or previous.sequence < self._stored_number:
            # The backup may have been put back, and lack what this process remembers of it.
            for vnode in self._vnodes.values():
                vnode.cache.forget()
        number = self._sequence.advance(previous)
        lag = self._clock.lag()
        progress = Progress(
            self._id,
            opening.worker,
            passes,
            opening.interval,
            time.time(),
            lag,
            number,
            keeps_days=self._keep is None,
        )
        self._backup.add_progress(progress, previous)
        self._stored_number = number
        return number

    def _store_progress(self, request: StoreProgress) -> Done:
        number = self._write_progress(request.passes)
        warning = self._warning
        self._warning = ""
        return Done(warning, number, self._sequence.notice)


def _must_publish(request: Stage, manifest: Manifest, previous: Manifest) -> bool:
    """Return whether a pass needs a new manifest.

    Under a new lease, it always does.  That takes the next number, so that a paused previous owner
    can no longer publish under it.
    """
    if request.is_in_doubt or manifest.owner != previous.owner:
        return True
    if manifest.adopted_at != previous.adopted_at:
        return True
    return (manifest.stale, manifest.entries) != (previous.stale, previous.entries)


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
    """Wait until the process ``parent`` has exited, and then exit this one."""
    # EOF may never come, because the worker's forks can keep the socket open.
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
            None if keep == "None" else float(keep),
            _Heartbeat(worker.sendall),
            lambda path: worker.sendall(Locking(path).encode()),
        )
        for line in worker.makefile("rb"):
            worker.sendall(copier.answer(decoder.decode(line)).encode())
