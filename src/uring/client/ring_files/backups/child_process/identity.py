"""Makes sure that a worker may write to a backup, before it overwrites anything there.

Copies of a cluster or of a disk have the same names and IDs as their originals, so each round
answers three questions:

- Is this the ring's backup?  :class:`Identity` compares its header with the one that it remembers.
- Does another cluster use it?  :class:`Claim` waits until that one has stopped writing.
- Has another copy of this disk written to it?  :class:`Sequence` numbers the worker's writes.
"""

import fcntl
import os
import secrets
import shlex
import stat
import threading
import time
from collections.abc import Callable, Collection
from contextlib import suppress
from pathlib import Path

import msgspec
from msgspec.structs import replace

from uring.client.named_rings.backup_hook import MEMORY_NAME
from uring.client.named_rings.errors import BackupError, CopiedDisk, shown
from uring.client.ring_files.backups.shared.format import (
    FORMAT,
    HEADER_NAME,
    PROGRESS_SECONDS,
    BackupFolder,
    DiskSequence,
    Header,
    Memory,
    Progress,
    check_ring,
    read_header,
    seal,
    unseal,
    write_header,
)
from uring.client.ring_files.backups.shared.messages import Open
from uring.client.ring_files.backups.shared.options import overlap
from uring.client.ring_files.backups.shared.restoring import (
    SILENT_INTERVALS,
    SILENT_SECONDS,
    activity_of,
    before_argument,
    silence_needed,
)
from uring.client.ring_files.backups.shared.stores import Store
from uring.client.ring_files.folders.files import is_incidental
from uring.client.ring_files.folders.root import (
    RECORD_NAME,
    Restored,
    reload_command,
    sequence_path,
)
from uring.core.recipes.rings.advice import ring_command
from uring.core.recipes.stored_json import decode
from uring.utils.inputs.local_time import local_time
from uring.utils.system.durable_files import replace_file
from uring.utils.system.file_checks import exists

# -- the right backup ------------------------------------------------------------------------------

_ID_BYTES = 8


class Identity:
    def __init__(self, store: Store, root: str, directory: str) -> None:
        self._store = store
        self._backup = store.location
        self._root = root
        self._directory = directory
        self._memory_path = os.path.join(directory, MEMORY_NAME)
        self._claim = Claim(root)

    def open(self, request: Open, check_disk: Callable[[BackupFolder, Open], None]) -> BackupFolder:
        """Open the ring's backup, and create it if it is new.  Raises BackupError for another's.

        :param check_disk: Raises if a clone of this disk has written to the backup.  It is called
            before this worker takes the backup over from another cluster, which a clone must not.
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
        current = Memory(**msgspec.structs.asdict(header), folder=os.fsencode(self._backup))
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
        """Forget which backup this worker has used so far, unless it is the one with ``header``."""
        memory = self._read_memory()
        if memory is not None and memory.id != header.id:
            os.unlink(self._memory_path)

    def _read_memory(self) -> Memory | None:
        with suppress(FileNotFoundError):
            return decode(Memory, Path(self._memory_path).read_bytes())
        return None

    def _lost(self) -> BackupError:
        return BackupError(
            f"{shown(self._backup)} no longer has this ring's backup; {self._store.advice}.  "
            f"To begin a new backup there, empty it, and delete {shown(self._memory_path)} on "
            "each worker"
        )

    def _begun_again(self, request: Open) -> CopiedDisk:
        """Return the error for a backup that was started afresh since this worker last used it."""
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
            if not self._store.is_remote:
                _exclude_other_writers(self._backup)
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


# -- other clusters --------------------------------------------------------------------------------
#
# A restored copy of a cluster has the same ring as the original.  A real recovery differs from a
# drill or a staging copy only in that nobody else writes to the backup any more.


class Claim:
    def __init__(self, root: str) -> None:
        self._root = root
        self._activity = ""
        self._silent_since = 0.0
        self._needed = 0.0
        self._needed_for = ""  # the hash of the progress records behind ``_needed``

    def check(self, backup: BackupFolder, request: Open, is_remembered: bool) -> None:
        """Raise BackupError unless this worker may take over a backup from another cluster."""
        header = backup.header
        # In these cases, a backup that records no cluster must have been written by this one.
        if not header.cluster and (header.id in request.peer_ids or not request.was_restored):
            return
        progress = backup.read_progress()[0]
        restored = Restored.read(self._root)
        # Restored files justify a takeover only if nothing was written to the backup since.
        has_last_state = restored is not None and restored.activity == activity_of(backup, progress)
        if not (is_remembered or has_last_state):
            raise _refusal(
                backup,
                "if you have recovered from another copy of it, correct backup=.  Or, if that "
                "cluster is gone for good, run uring ring recover --from, or start a worker that "
                "still has its disk, or one with files from uring ring restore",
            )
        if (activity := activity_of(backup, progress)) != self._activity:
            self._activity = activity
            self._silent_since = time.monotonic()
        silent = time.monotonic() - self._silent_since
        # This can read every vnode, which is too costly for each round beside a running ring.
        if not self._needed_for or (silent >= SILENT_SECONDS and self._needed_for != activity):
            self._needed = silence_needed(backup, progress, request.interval)
            self._needed_for = activity
        if silent < (needed := self._needed):
            advice = f"this worker takes it over once nobody has written to it for {needed:,.0f} s"
            raise _refusal(backup, advice)


def _exclude_other_writers(folder: str) -> None:
    """Remove the write permission for all users from the backup's folder, if possible."""
    # Its content decides what a recovery loads.
    with suppress(OSError):  # the first write explains a read-only volume
        status = os.stat(folder)
        if status.st_mode & stat.S_IWOTH and status.st_uid == os.geteuid():
            os.chmod(folder, stat.S_IMODE(status.st_mode) & ~stat.S_IWOTH)


def _refusal(backup: BackupFolder, advice: str) -> BackupError:
    belongs = "belongs" if backup.header.cluster else "may belong"
    return BackupError(
        f"{shown(backup.path)} {belongs} to another cluster, as after a restore or a copy of the "
        f"cluster; {advice}.  For a drill or a staging copy, give backup= an empty folder or prefix"
    )


# -- other copies of this disk ---------------------------------------------------------------------
#
# Each progress record has a *sequence number*, which the worker first stores in its storage's root.
# So a higher number in the record proves that another copy of this disk has written since.  A lower
# one proves nothing: the backup may have been moved, or a write may be late.

STEP_MAX = 100
"""The most by which the sequence number rises from one progress record to the next.  The step is
random, or two clones of a disk could keep using the same numbers."""
ADOPTION_STEP = 1_000_000
"""How far a new disk's sequence numbers start above the old disk's, whose last progress records may
still be on their way to the backup."""
_CLOCK_MAX = 1 << 52  # JSON is exact only up to 2**53
"""The cap on a disk's first sequence number, which is derived from the current time."""
NOTICE_SECONDS = 7 * 86_400
KEEP_ADVICE = (
    "on the worker's machine, to keep this disk.  The backup's current state then expires after "
    "30 days"
)
LOAD_ADVICE = (
    "or, to load the backup: stop the worker, run this on its machine, and start it again.  If "
    "uring up runs the worker, begin with 'uring up --'.  The folder that is set aside can have "
    "writes that the backup lacks"
)


class Sequence:
    """Keeps the worker's sequence number in its root, to notice a clone of the worker's disk."""

    # These are set by :meth:`open`, which begins each round.
    _backup: BackupFolder
    _opening: Open

    def __init__(self, root: str, directory: str) -> None:
        self._root = root
        self._directory = directory
        self._path = ""
        self._stored: DiskSequence | None = None
        self._fault = ""  # a write error in the root, which only causes a warning
        self._other_copy = _OtherCopy()
        self._lock = threading.Lock()  # with a bucket, other threads publish and prune

    @property
    def adopted_at(self) -> float:
        """When the root got its first sequence number, or 0.  It serves as the disk's ID."""
        return 0.0 if self._stored is None else self._stored.adopted_at

    @property
    def notice(self) -> str:
        stored = self._stored
        if self._fault or stored is None or time.time() >= stored.adopted_at + NOTICE_SECONDS:
            return self._fault
        if stored.was_damaged:
            reason = f"has found {shown(self._path)} damaged"
        elif stored.has_replaced_files and not stored.is_explained:
            reason = "has found no sequence number in its storage's root"
        else:
            return ""
        before = before_argument(stored.adopted_at)
        command = ring_command("restore", self._opening.ring, "BACKUP", "--list")
        return (
            f"{reason} at {before}, so it cannot tell whether its disk was a snapshot or a clone.  "
            f"The backup keeps the state before that time for 30 days; see: {command}"
        )

    def open(self, backup: BackupFolder, opening: Open) -> None:
        """Load the root's sequence number, or create one.  Raises CopiedDisk for a clone."""
        record = backup.progress_of(opening.worker)
        with self._lock:
            self._backup = backup
            self._opening = opening
            path = sequence_path(self._root, backup.header.id)
            if path != self._path:
                self._path = path
                self._stored = None
            try:
                was_refused = self._stored is not None and self._stored.overtaken_at is not None
                self._stored = self._read()
                if self._stored is None:
                    self._adopt(_number_of(record), was_refused)
            except OSError as error:
                self._note_fault(error)
            self._compare(record)

    def check(self) -> None:
        """Raise CopiedDisk if a snapshot or a clone of this disk has written to the backup."""
        record = self._backup.progress_of(self._opening.worker)
        with self._lock:
            self._refresh()
            self._compare(record)

    def advance(self, record: Progress | None) -> int:
        """Store the sequence number for the next progress record in the root, and return it.

        ``record`` is the previous one.  Raises CopiedDisk if a clone of this disk has written it.
        """
        found = _number_of(record)
        with self._lock:
            self._refresh()
            self._compare(record)
            if (stored := self._stored) is None:
                return found
            # A number is used again until the backup has it, or failing writes would let a
            # snapshot catch up.  It is stored again too, because a kill may have preceded its sync.
            if stored.number == found:
                stored = replace(stored, number=found + _step())
            return stored.number if self._store(stored) else found

    def note_replaced_files(self) -> None:
        """Record in the root that this disk's files supersede a backup made from another disk."""
        with self._lock:
            if (stored := self._stored) is not None and not stored.has_replaced_files:
                self._store(replace(stored, has_replaced_files=True))

    def _adopt(self, found: int, was_refused: bool) -> None:
        # The backup may be an older copy, and be corrected later.  The clock puts the new series
        # ahead of the newer copy's, too.
        clock = min(int(time.time() * ADOPTION_STEP), _CLOCK_MAX)
        number = max(found + ADOPTION_STEP, clock) + _step()
        was_damaged = exists(self._path) and self._unseal() is None
        is_explained = was_refused or Restored.read(self._root) is not None
        worker = self._opening.worker
        self._store(DiskSequence(worker, number, time.time(), was_damaged, is_explained))

    def _compare(self, record: Progress | None) -> None:
        if (stored := self._stored) is None:
            return
        if stored.overtaken_at is None:
            if record is None or record.sequence <= stored.number:
                return
            # Store the finding, because a late write could overwrite the record that proves it.
            stored = replace(stored, overtaken_at=record.time)
            self._store(stored)
        raise self._refusal(stored, record)

    def _refresh(self) -> None:
        """Reload the sequence number from the root, where a killed child may have written late."""
        with suppress(OSError):  # the next attempt to store reports it
            self._stored = self._read() or self._stored

    def _read(self) -> DiskSequence | None:
        found = self._unseal()
        return found if found is not None and found.worker == self._opening.worker else None

    def _unseal(self) -> DiskSequence | None:
        with suppress(FileNotFoundError):
            return unseal(DiskSequence, Path(self._path).read_bytes())
        return None

    def _store(self, new: DiskSequence) -> bool:
        """Write a sequence number to the root.  Return False on an error or a concurrent write."""
        try:
            # The mount point of a lost root lacks this file, and must not get a number.
            with open(os.path.join(self._root, RECORD_NAME), "r+b", buffering=0) as lock:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
                if self._read() != self._stored:
                    return False
                replace_file(self._path, seal(new))
        except OSError as error:
            self._note_fault(error)
            return False
        self._stored = new
        self._fault = ""
        return True

    def _note_fault(self, error: OSError) -> None:
        self._fault = (
            f"cannot update {shown(self._path)}: {error.strerror}.  Its backup continues, but a "
            "snapshot or a clone of its disk may go unnoticed.  Give the worker's user access to "
            "its storage's root, and room there"
        )

    def _refusal(self, stored: DiskSequence, record: Progress | None) -> CopiedDisk:
        assert stored.overtaken_at is not None
        wrote_at = max(stored.overtaken_at, 0.0 if record is None else record.time)
        activity = self._other_copy.observe(record)
        steps = [
            f"{shlex.join(['rm', self._path])}  # {KEEP_ADVICE}",
            f"{self._load_command(stored.overtaken_at)}  # {LOAD_ADVICE}",
        ]
        if activity != _STOPPED:
            steps.insert(0, _STOP_THE_OTHER)
        return CopiedDisk(
            f"another copy of its disk last wrote to the backup at {local_time(wrote_at)}, and "
            f"{activity}.  One of the two is a snapshot or a clone, and uring cannot tell which.  "
            "This one keeps serving, but neither backs its vnodes up nor hands them over until you "
            "choose",
            steps,
        )

    def _load_command(self, overtaken_at: float) -> str:
        places = self._backup.path, self._root, self._directory
        return reload_command(self._opening.ring, self._opening.worker, *places, overtaken_at)


_WRITING = "still writes there"
_UNCERTAIN = "may still be running"
_STOPPED = "has not written since"
_STOP_THE_OTHER = (
    "first stop the other copy if it runs, or give the clone, whichever that is, an empty backup= "
    "of its own"
)


class _OtherCopy:
    """Tells whether a clone of the disk still writes, by watching for new progress records."""

    def __init__(self) -> None:
        self._record: Progress | None = None
        self._seen_at = 0.0
        self._activity = _UNCERTAIN

    def observe(self, record: Progress | None) -> str:
        if record is None:
            return _STOPPED
        now = time.monotonic()
        if record != self._record:
            self._activity = _UNCERTAIN if self._record is None else _WRITING
            self._record = record
            self._seen_at = now
        is_silent = now >= self._seen_at + SILENT_INTERVALS * record.interval + PROGRESS_SECONDS
        return _STOPPED if is_silent else self._activity


def _number_of(record: Progress | None) -> int:
    return 0 if record is None else record.sequence


def _step() -> int:
    return 1 + secrets.randbelow(STEP_MAX)
