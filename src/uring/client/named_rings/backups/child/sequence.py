"""Tells a worker's disk from a snapshot or a clone of it, which has all of the same IDs.

Each progress record has a *sequence number*, which the worker first stores in its storage's root.
So a higher number in the record proves that another copy of this disk has written since.  A lower
one proves nothing: the backup may have been moved, or a write may be late.
"""

from __future__ import annotations

import fcntl
import os
import secrets
import shlex
import threading
import time
from contextlib import suppress
from pathlib import Path

from msgspec.structs import replace

from uring.client.named_rings.backups.layout import BackupFolder
from uring.client.named_rings.backups.messages import Open
from uring.client.named_rings.backups.reading.history import before_argument
from uring.client.named_rings.backups.reading.silence import SILENT_INTERVALS
from uring.client.named_rings.backups.records import (
    PROGRESS_SECONDS,
    DiskSequence,
    Progress,
    seal,
    unseal,
)
from uring.client.named_rings.errors import CopiedDisk
from uring.client.named_rings.folders.replacement import reload_command
from uring.client.named_rings.folders.restored import Restored
from uring.client.named_rings.folders.root import RECORD_NAME, sequence_path
from uring.client.named_rings.folders.tree import shown
from uring.core.recipes.rings import ring_command
from uring.utils.inputs.local_time import local_time
from uring.utils.system.durable_files import replace_file

STEP_MAX = 100
"""A step is random, because two copies that write at the same moments could otherwise keep using
the same numbers."""
ADOPTION_STEP = 1_000_000
"""Puts a new disk far ahead of the one that it replaces, whose writes can still arrive."""
_CLOCK_MAX = 1 << 52
"""A wrong clock must leave room for later numbers, which JSON has to hold exactly."""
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
    """A fault of the number's own file only causes a :attr:`notice`.  It stops no backup."""

    # These are set by :meth:`open`, which begins each round.
    _backup: BackupFolder
    _opening: Open

    def __init__(self, root: str, directory: str) -> None:
        self._root = root
        self._directory = directory
        self._path = ""
        self._stored: DiskSequence | None = None
        """The record that was read or written last.  It counts while the file cannot be read."""
        self._fault = ""
        self._other_copy = _OtherCopy()
        self._lock = threading.Lock()
        """In a bucket, other threads publish and prune."""

    @property
    def adopted_at(self) -> float:
        """Identifies this disk's series of numbers.  It is 0 while the root has none."""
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
        """Give the root a number if it has none.  Raises CopiedDisk."""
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
        """Raise CopiedDisk unless this is still the copy that has written last."""
        record = self._backup.progress_of(self._opening.worker)
        with self._lock:
            self._refresh()
            self._compare(record)

    def advance(self, record: Progress | None) -> int:
        """Return the number for the record's successor, once it is durable.  Raises CopiedDisk."""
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
        """Record that the backup had this worker's files from a disk with another series."""
        with self._lock:
            if (stored := self._stored) is not None and not stored.has_replaced_files:
                self._store(replace(stored, has_replaced_files=True))

    def _adopt(self, found: int, was_refused: bool) -> None:
        # The backup may be an older copy, and be corrected later.  The clock puts the new series
        # ahead of the newer copy's, too.
        clock = min(int(time.time() * ADOPTION_STEP), _CLOCK_MAX)
        number = max(found + ADOPTION_STEP, clock) + _step()
        was_damaged = os.path.exists(self._path) and self._unseal() is None
        is_explained = was_refused or Restored.read(self._root) is not None
        worker = self._opening.worker
        self._store(DiskSequence(worker, number, time.time(), was_damaged, is_explained))

    def _compare(self, record: Progress | None) -> None:
        if (stored := self._stored) is None:
            return
        if stored.overtaken_at is None:
            if record is None or record.sequence <= stored.number:
                return
            # The verdict must outlast the evidence, which a late write could replace.
            stored = replace(stored, overtaken_at=record.time)
            self._store(stored)
        raise self._refusal(stored, record)

    def _refresh(self) -> None:
        """A previous child may have written since.  Only :meth:`open` lets a verdict end."""
        with suppress(OSError):  # the next attempt to store reports it
            self._stored = self._read() or self._stored

    def _read(self) -> DiskSequence | None:
        """Return None if the file is missing or damaged, or if the root has been passed on."""
        found = self._unseal()
        return found if found is not None and found.worker == self._opening.worker else None

    def _unseal(self) -> DiskSequence | None:
        with suppress(FileNotFoundError):
            return unseal(DiskSequence, Path(self._path).read_bytes())
        return None

    def _store(self, new: DiskSequence) -> bool:
        """Replace what was read last, and return whether that is durable."""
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
    """Watches the other copy's record, so that the two machines' clocks need not agree."""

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
