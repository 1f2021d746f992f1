"""Stores the chunks of a vnode's next manifest, and publishes it."""

from __future__ import annotations

import hashlib
import os
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from uring.client.named_rings.backups.child.scratch import Copy, Heartbeat, split_into_chunks
from uring.client.named_rings.backups.layout import VnodeFolder, writing_to
from uring.client.named_rings.backups.records import Chunk, Entry, Manifest, seal
from uring.client.named_rings.errors import BackupError, DamagedBackup
from uring.utils.system.durable_files import STAGED_SUFFIX, sync, sync_directory


class Draft:
    """The successor of the newest manifest.  Any number of workers can compete for its number.

    It uses only that manifest's chunks and its own.  Pruning spares both until another successor
    is published, and then this one cannot be.
    """

    def __init__(self, folder: VnodeFolder, heartbeat: Heartbeat) -> None:
        listed = folder.list()
        self.folder = folder
        self.number = listed.newest + 1
        self.previous: Manifest | None = None
        self.damage = ""
        """Why the newest manifest is unusable.  This one then stores every file again."""
        self._heartbeat = heartbeat
        self._listed_chunks = listed.chunks
        orphans = [name for name, number in listed.chunks.items() if number == self.number]
        self.has_orphans = bool(orphans)
        """Whether a pass was killed while it published.  Its chunks stay until a later one has."""
        self._names = _by_digest(orphans)
        """The name of each chunk that need not be stored again, by its digest."""
        self._staged: dict[str, str] = {}
        """The current path of each new chunk, by its name."""
        self._staged_manifest = ""
        # These are a killed pass's, or a competitor's, which then fails as if it was overtaken.
        with writing_to(folder.backup.path):
            folder.delete(listed.staged, heartbeat)
        if listed.newest:
            self._read_previous(listed.newest)

    def _read_previous(self, number: int) -> None:
        try:
            self.previous = self.folder.read_manifest(number)
        except DamagedBackup as error:
            self.damage = str(error)
            return
        self._names |= _by_digest(self.previous.chunks & self._listed_chunks.keys())

    def has_chunks(self, entry: Entry) -> bool:
        return all(it.name in self._listed_chunks or it.name in self._staged for it in entry.chunks)

    def store(self, copy: Copy) -> tuple[Chunk, ...]:
        """Stage the chunks of a copy that are new, and delete the copy."""
        chunks = []
        with open(copy.path, "rb", buffering=0) as file:
            for offset, length in split_into_chunks(copy.extents):
                data = os.pread(file.fileno(), length, offset)
                digest = hashlib.sha256(data).hexdigest()
                if digest not in self._names:
                    self._names[digest] = f"{self.number}-{digest}"
                    self._staged[self._names[digest]] = self._write(data)
                chunks.append(Chunk(offset, self._names[digest]))
                self._heartbeat()
        os.unlink(copy.path)
        return tuple(chunks)

    def stage(self, manifest: Manifest) -> None:
        self._staged_manifest = self._write(seal(manifest))
        with writing_to(self.folder.backup.path):
            # Syncing after all writes lets the file system commit them together.
            for path in (*self._staged.values(), self._staged_manifest):
                with self._competing(), open(path, "r+b", buffering=0) as file:
                    sync(file.fileno())
                self._heartbeat()
        # Pruning frees a number only after deleting what was staged for it.  So from here on, the
        # link cannot succeed if another worker has used this number.
        self.check_newest(self.number - 1)

    def publish(self) -> None:
        """Make the staged manifest the backup.  Raises BackupError if another worker was faster."""
        folder = self.folder
        with writing_to(folder.backup.path):
            with self._competing():
                for name, path in self._staged.items():
                    os.rename(path, os.path.join(folder.path, name))
                    self._heartbeat()
                sync_directory(folder.path)
                os.link(self._staged_manifest, folder.manifest_path(self.number))
            sync_directory(folder.path)
        self.check_newest(self.number)

    def check_newest(self, number: int) -> None:
        if self.folder.list().newest != number:
            raise self._overtaken()

    def discard(self) -> None:
        """Delete whatever is still staged, so that a failing pass cannot fill the disk."""
        for path in filter(None, (*self._staged.values(), self._staged_manifest)):
            with suppress(OSError):  # a later pruning deletes it
                os.unlink(path)

    @contextmanager
    def _competing(self) -> Iterator[None]:
        try:
            yield
        except (FileExistsError, FileNotFoundError):
            raise self._overtaken() from None

    def _overtaken(self) -> BackupError:
        return BackupError("another process has changed its backup during the pass")

    def _write(self, data: bytes) -> str:
        folder = self.folder
        with writing_to(folder.backup.path):
            if self.number == 1 and not self._staged:
                Path(folder.path).mkdir(0o700, exist_ok=True)
                sync_directory(folder.backup.path)
            descriptor, path = tempfile.mkstemp(STAGED_SUFFIX, f"{self.number}-", folder.path)
            try:
                with open(descriptor, "wb") as file:
                    file.write(data)
            except OSError:
                os.unlink(path)
                raise
        return path


def _by_digest(names: Iterable[str]) -> dict[str, str]:
    return {name.partition("-")[2]: name for name in names}
