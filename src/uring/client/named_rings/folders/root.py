"""The folder that contains the vnodes' folders, and its record of the worker that owns it."""

from __future__ import annotations

import os
import re
import shlex
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from urllib.parse import quote

from msgspec.structs import replace

from uring.client.argument_checks import check_number
from uring.client.errors import InvalidValue
from uring.client.named_rings.backups.options import WRAPPED
from uring.client.named_rings.errors import StorageRefused
from uring.client.named_rings.folders.replacement import OpenRoot, require_original
from uring.client.named_rings.folders.restored import RESTORED_NAME, Restored
from uring.client.named_rings.folders.tree import LITESTREAM_SUFFIX, has_files, shown
from uring.client.named_rings.storage.storage import Binding
from uring.client.named_rings.storage.storage_links import StorageLink, open_links
from uring.core.recipes.rings import SIZE_MAX, load_command, ring_command
from uring.core.recipes.stored_json import Stored
from uring.errors import Conflict
from uring.utils.system.durable_files import create_directory, sync, sync_directory

RECORD_NAME = "worker.json"
RESTORING_NAME = ".restoring"
"""The folder in which ``uring ring restore`` prepares the vnodes."""
_SEQUENCE_NAME = re.compile(r"backup-sequence-.*\.json(\.tmp)?")


def sequence_path(root: str, backup_id: str) -> str:
    """The file is not hidden, so that a shell's ``*`` copies and deletes it with the vnodes."""
    return os.path.join(root, f"backup-sequence-{quote(backup_id, safe='')}.json")


def is_sequence_name(name: str) -> bool:
    return _SEQUENCE_NAME.fullmatch(name) is not None


def forget_sequences(root: str) -> None:
    """Call it only for a root without vnodes, which cannot be an outdated copy of any."""
    for name in filter(is_sequence_name, os.listdir(root)):
        Path(root, name).unlink(missing_ok=True)


class _Record(Stored, frozen=True):
    ring: str
    worker: str
    size: int = 0
    """The size of the ring, once the worker has joined one with ``hold``."""
    instance: str = ""
    """The ID of the directory with which it has done so last."""


class Root:
    def __init__(self, path: str, alias: str, backup: str | None) -> None:
        self.path = path
        self._alias = alias
        self._backup = backup
        self._record = os.path.join(path, RECORD_NAME)
        self._link: StorageLink | None = None
        self._possible_links: list[StorageLink] = []
        """The workers that were running when the root last existed, and may use a wrapper."""

    def folder(self, vnode: int) -> str:
        return os.path.join(self.path, str(check_number("vnode", vnode, 0, SIZE_MAX - 1)))

    def has_files(self) -> bool:
        """Return whether any vnode has a file.  Raises UnsupportedFile."""
        folders = (each for each in Path(self.path).iterdir() if each.name.isdecimal())
        return any(has_files(str(each)) for each in folders)

    def create(self) -> None:
        """Create the root, unless it was lost."""
        self.check()
        if not os.path.isdir(self.path):
            create_directory(self.path)
            self.check()  # notes that it has existed

    def create_folder(self, vnode: int) -> None:
        self.create()
        folder = Path(self.folder(vnode))
        if self._link is not None and not folder.exists():
            self._link.before_creating(vnode)
        folder.mkdir(exist_ok=True)
        sync_directory(self.path)

    def check(self) -> None:
        """Raise StorageRefused if the root was lost, or if a wrapper prevents its backup."""
        if self._link is None:
            self._check_without_record()
        elif self._link.is_open:
            open_root = self._link.open_root
            is_replaced = open_root is not None and open_root.is_replaced()
            if not os.access(self._record, os.F_OK):
                raise self._lost(f"has lost its {RECORD_NAME}")
            if is_replaced:
                raise self._lost("was replaced")

    def _check_without_record(self) -> None:
        indirect = [link for link in open_links() if not link.is_direct]
        if indirect and self._backup is not None:
            raise StorageRefused(WRAPPED)
        if os.access(self.path, os.F_OK):
            self._possible_links = indirect
        elif self._possible_links and all(link.is_open for link in self._possible_links):
            raise self._lost("is missing")

    def _lost(self, state: str) -> StorageRefused:
        return StorageRefused(
            f"the storage's root {shown(self.path)} {state}; check its volume.  If the data is "
            "lost, stop the worker and restore a backup"
        )

    def bind(self, binding: Binding) -> None:
        """Make sure that this is the worker's root.  Raises Conflict or InvalidValue."""
        root = self.path
        directory = binding.directory
        if directory is not None and Path(os.path.realpath(directory)).is_relative_to(root):
            raise InvalidValue(
                f"the storage's root {root} contains the directory {directory}; put them side by "
                'side, as in FolderStorage("data/vnodes") and directory="data/ring"'
            )
        with suppress(FileNotFoundError):  # a root that cannot be read must not pass for empty
            os.stat(self._record)
        if os.path.exists(os.path.join(root, RESTORING_NAME)):
            raise Conflict(
                f"the restore into the storage's root {root} has not finished; wait for it, or "
                "empty the root and restore it again"
            )
        require_original(root, binding, self._backup)
        if binding.has_copies and not self._is_used(binding):
            raise Conflict(
                f"the storage's root {root} is missing or empty, but the directory {directory} "
                "has vnodes; check the path and its volume.  If the data is lost, restore a "
                f"backup.  With backup=, that is: {load_command(binding.ring, binding.worker)}.  "
                "Only if there is none, delete the root and the directory, and abandon the worker"
            )
        own = _Record(binding.ring, binding.worker)
        path = Path(self._record)
        if not path.exists():
            self._create_record(path, own)
        found = _Record.decode(path.read_bytes())
        if found is None or (found.ring, found.worker) != (own.ring, own.worker):
            owner = "another worker"
            if found is not None:
                owner = f"the worker {found.worker!r} of the ring {found.ring!r}"
            raise Conflict(
                f"the storage's root {root} belongs to {owner}; give each worker its own root.  To "
                f"pass this one on, delete {path}"
            )
        # A size without an instance is from an earlier release, and so from before the pairing.
        if binding.instance not in ("", found.instance) and (found.instance or found.size):
            raise self._wrong_pair(binding)
        self._link = binding.link
        binding.link.check = self.check
        binding.link.check_size = partial(self._check_size, found)
        binding.link.record_join = partial(self._record_join, found)
        binding.link.hold_root = partial(OpenRoot, self._record, self._alias, binding)
        binding.link.root = root

    def _wrong_pair(self, binding: Binding) -> Conflict:
        text = (
            f"the storage's root {self.path} was last used with another directory than "
            f"{binding.directory}, so one of them is outdated, or from another cluster.  The "
            "worker would serve and back up these files in place of its own.  Find the one that "
            "belongs here, and put it back"
        )
        if self._has_vnodes() or not binding.has_copies:  # or it would be refused as empty
            text += f".  Only to keep this pair, run: {shlex.join(['rm', self._record])}"
        return Conflict(text)

    def _check_size(self, record: _Record, size: int) -> None:
        restored = Restored.read(self.path) or Restored()
        previous = restored.size or record.size  # a restore leaves an earlier record in place
        if previous in (0, size):
            return
        if self.has_files():
            raise self._wrong_size(record.ring, previous, size)
        # The root was emptied, and its records would refuse the files that arrive from now on.
        Path(self.path, RESTORED_NAME).unlink(missing_ok=True)
        self._record_join(record, 0, record.instance)

    def _wrong_size(self, ring: str, previous: int, size: int) -> Conflict:
        forget = shlex.join(["rm", "-f", self._record, os.path.join(self.path, RESTORED_NAME)])
        return Conflict(
            f"the storage's root {self.path} has the files of a ring of {previous} vnodes, but the "
            f"ring {ring!r} has {size}, so most keys would start without their files.  To change "
            "the size, see docs/guides/ring-resize.md#change-the-rings-size.  Only if you have "
            f"already moved each file to its new vnode, run `{forget}`.  If the new ring has no "
            "data yet, stop its workers, move each one's directory= aside, and run: "
            f"{ring_command('delete', ring)} && {ring_command('size', ring, str(previous))}"
        )

    def _record_join(self, record: _Record, size: int, instance: str) -> bool:
        new = replace(record, size=size, instance=instance)
        if new != record:
            try:
                with self._staging(new) as temporary:
                    self.check()
                    os.replace(temporary, self._record)
            except OSError:  # A worker must start even on a full disk.  Its next start tries again.
                return False
        return True

    def _is_used(self, binding: Binding) -> bool:
        """A new volume is not used, although it has entries such as lost+found."""
        if os.path.isdir(self.path) and self._has_vnodes():
            return True
        if not os.path.exists(self._record):
            return False
        # A start that the ring has refused leaves a record, too, but not one with a join.
        blank = _Record(binding.ring, binding.worker)
        return not binding.instance or _Record.decode(Path(self._record).read_bytes()) != blank

    def _has_vnodes(self) -> bool:
        return any(map(_is_vnode_folder, Path(self.path).iterdir()))

    def _create_record(self, path: Path, record: _Record) -> None:
        create_directory(self.path)
        with self._staging(record) as temporary:
            try:
                os.link(temporary, path)  # unlike a rename, this lets only one worker win
            except OSError:
                if not path.exists():  # the file system has no hard links
                    os.rename(temporary, path)

    @contextmanager
    def _staging(self, record: _Record) -> Iterator[str]:
        """Yield a temporary file with the record, and sync the name that the block gives it."""
        descriptor, temporary = tempfile.mkstemp(dir=self.path)
        try:
            with open(descriptor, "w", encoding="utf-8") as file:
                file.write(record.encode())
                file.flush()
                sync(descriptor)
            yield temporary
        finally:
            Path(temporary).unlink(missing_ok=True)
        sync_directory(self.path)


def _is_vnode_folder(path: Path) -> bool:
    """Ignore a folder with only Litestream's metadata, which Litestream recreates after a loss."""
    if not path.name.isdecimal():
        return False
    names = os.listdir(path) if path.is_dir() else []
    return not names or not all(name.endswith(LITESTREAM_SUFFIX) for name in names)
