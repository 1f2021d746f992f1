"""The folder that contains the vnodes' folders, and the checks that it is the right one.

A wrong root looks like a valid one, and a worker would serve and back up its files.  So the root
has a *record*, a file that names its worker, ring size and directory.  A worker must match it.
A running worker also holds its root open, to notice if that is replaced.
"""

import errno
import os
import re
import shlex
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from urllib.parse import quote

from msgspec.structs import replace

from uring.client.errors import InvalidValue
from uring.client.named_rings.backup_hook import WRAPPED
from uring.client.named_rings.errors import StorageRefused, shown
from uring.client.named_rings.storage import Binding, StorageLink, open_links
from uring.client.ring_files.folders.files import LITESTREAM_SUFFIX, has_files
from uring.core.recipes.argument_checks import check_number
from uring.core.recipes.rings.advice import load_command, ring_command
from uring.core.recipes.rings.fields import SIZE_MAX
from uring.core.recipes.stored_json import Stored
from uring.errors import Conflict
from uring.utils.system.durable_files import create_directory, sync, sync_directory, write_new_file
from uring.utils.system.file_checks import exists, is_dir

# -- the record of a restore -----------------------------------------------------------------------
#
# The record that ``uring ring restore`` leaves in its target.
#
# ``examples/adopt.py`` reads and writes it too.

RESTORED_NAME = ".restored.json"


class Restored(Stored, frozen=True):
    activity: str | None = None
    """A hash of the backup's progress records, which shows if any has changed since the restore."""
    size: int = 0
    """The ring's number of vnodes when the restored files were backed up, or 0 if unknown."""
    vnodes: tuple[int, ...] = ()
    """The restored vnodes, including the empty ones, which have no folder."""

    @classmethod
    def read(cls, root: str) -> Restored | None:
        with suppress(FileNotFoundError):
            return cls.decode(Path(root, RESTORED_NAME).read_bytes())
        return None


# -- the checks at the start -----------------------------------------------------------------------

RECORD_NAME = "worker.json"
RESTORING_NAME = ".restoring"
"""The folder in which ``uring ring restore`` prepares the vnodes."""
_SEQUENCE_NAME = re.compile(r"backup-sequence-.*\.json(\.tmp)?")


def sequence_path(root: str, backup_id: str) -> str:
    """Return the path of the root's file that holds the worker's sequence number for a backup."""
    # It is not hidden, so that ``cp *`` includes it.
    return os.path.join(root, f"backup-sequence-{quote(backup_id, safe='')}.json")


def is_sequence_name(name: str) -> bool:
    return _SEQUENCE_NAME.fullmatch(name) is not None


def forget_sequences(root: str) -> None:
    """Delete the files with a root's sequence numbers.  The root must have no vnodes left."""
    for name in filter(is_sequence_name, os.listdir(root)):
        Path(root, name).unlink(missing_ok=True)


class _Record(Stored, frozen=True):
    ring: str
    worker: str
    size: int = 0
    """The ring's number of vnodes, or 0 until the worker has joined a ring with ``hold=True``."""
    instance: str = ""
    """The ID of the worker's directory that belongs with this root.  Any other is refused."""


class Root:
    def __init__(self, path: str, alias: str, backup: str | None) -> None:
        self.path = path
        self._alias = alias
        self._backup = backup
        self._record = os.path.join(path, RECORD_NAME)
        self._link: StorageLink | None = None
        self._possible_links: list[StorageLink] = []
        """The running workers that may be using this root through a wrapper around its storage.  If
        the root vanishes while they all still run, it counts as lost, and is not created again."""

    def folder(self, vnode: int) -> str:
        return os.path.join(self.path, str(check_number("vnode", vnode, 0, SIZE_MAX - 1)))

    def has_files(self) -> bool:
        folders = (each for each in Path(self.path).iterdir() if each.name.isdecimal())
        return any(has_files(str(each)) for each in folders)

    def create(self) -> None:
        """Create the root if it is new.  Raises StorageRefused if it existed and has vanished."""
        self.check()
        if not is_dir(self.path):
            create_directory(self.path)
            self.check()  # notes that it has existed

    def create_folder(self, vnode: int) -> None:
        self.create()
        folder = Path(self.folder(vnode))
        if self._link is not None and not exists(folder):
            self._link.before_creating(vnode)
        folder.mkdir(exist_ok=True)
        sync_directory(self.path)

    def check(self) -> None:
        """Raise StorageRefused if the root is lost, or if a wrapper would disable its backup."""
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
        """Attach the root to its worker.  Raises Conflict or InvalidValue for a wrong root."""
        root = self.path
        directory = binding.directory
        if directory is not None and Path(os.path.realpath(directory)).is_relative_to(root):
            raise InvalidValue(
                f"the storage's root {root} contains the directory {directory}; put them side by "
                'side, as in FolderStorage("data/vnodes") and directory="data/ring"'
            )
        with suppress(FileNotFoundError):  # a root that cannot be read must not pass for empty
            os.stat(self._record)
        if exists(os.path.join(root, RESTORING_NAME)):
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
        if not exists(path):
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
        # A size without an instance was stored before the pairing.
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
            "the size, see docs/guides/ring.md#change-the-rings-size.  Only if you have "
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
        """Return whether a worker has used this root, as opposed to a new, empty volume."""
        if is_dir(self.path) and self._has_vnodes():
            return True
        if not exists(self._record):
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
                if not exists(path):  # the file system has no hard links
                    os.rename(temporary, path)

    @contextmanager
    def _staging(self, record: _Record) -> Iterator[str]:
        """Write ``record`` to a temporary file, and yield its path for the caller to rename."""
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
    """Return whether a path is a vnode's folder, with more than Litestream's metadata in it."""
    if not path.name.isdecimal():
        return False
    names = os.listdir(path) if is_dir(path) else []
    return not names or not all(name.endswith(LITESTREAM_SUFFIX) for name in names)


# -- a root that is replaced while its worker runs -------------------------------------------------
#
# Open databases would keep acknowledging writes to the old files, which no restart finds again.

MARKER_NAME = "replaced-while-open"
_MARKER = b"This folder was replaced or emptied while a ring's worker was using it.\n"
_LAST_WRITES = (
    "Do not delete the new files, because writes from the second after the swap may be only there"
)
_GONE = (errno.ENOENT, errno.ENOTDIR, errno.ESTALE)


class OpenRoot:
    """Keeps the root open, to notice if it is replaced or deleted.  All methods block.

    :param record: The path of the root's ``worker.json``.  If that vanishes, the root is lost.
    :param alias: The root's path as configured, with its symbolic links unresolved.  If it comes to
        lead to another folder with an equal ``worker.json``, that is a replacement too.
    """

    def __init__(self, record: str, alias: str, binding: Binding) -> None:
        self._path, self._record_name = os.path.split(record)
        self._alias = alias
        self._binding = binding
        # While it is open, no new folder can get its inode number.
        self._descriptor = os.open(self._path, os.O_RDONLY | os.O_DIRECTORY)
        self._original = os.fstat(self._descriptor)
        self._replaced = ""
        self._marked: os.stat_result | None = None

    def close(self) -> None:
        os.close(self._descriptor)

    def is_replaced(self) -> bool:
        """Return whether the root was replaced at any time, even if the original is back now."""
        self._replaced = self._replaced or self._find_replaced()
        return bool(self._replaced)

    def _find_replaced(self) -> str:
        if self._is_other(self._path):
            return self._path
        with suppress(OSError):
            if self._alias != self._path and self._is_other(self._alias):
                own = Path(self._path, self._record_name).read_bytes()
                if Path(self._alias, self._record_name).read_bytes() == own:
                    return self._alias
        return ""

    def _is_other(self, path: str) -> bool:
        try:
            os.stat(os.path.join(path, self._record_name))
            return not os.path.samestat(os.stat(path), self._original)
        except OSError as error:
            return error.errno in _GONE

    def mark(self) -> str:
        """If the root was replaced, return an error text for the operator.  Otherwise, return "".

        A replacement also gets a marker file, so that no worker starts on it: it may lack writes.
        """
        if not self.is_replaced():
            return ""
        path = self._replaced
        marker = os.path.join(path, MARKER_NAME)
        # A missing folder is not created, or "mv" would put the original inside it.  Each folder is
        # marked once, so that the operator's "rm" lasts.
        with suppress(OSError):
            found = os.stat(path)
            is_marked = self._marked is not None and os.path.samestat(found, self._marked)
            if self._is_other(path) and not is_marked:
                with suppress(FileExistsError):
                    write_new_file(marker, _MARKER)
                sync_directory(path)
                self._marked = found
        load = load_command(self._binding.ring, self._binding.worker)
        keep = f"To keep these files, run: {shlex.join(['rm', marker])}"
        return (
            "has stopped serving, because its storage's root was replaced, moved or deleted, so "
            "recent writes may be missing there.  Stop the worker.  If you have the original, put "
            f"it back.  Or load the backup, and start with an empty root and directory: {load}.  "
            f"{_LAST_WRITES}.  {keep if os.path.exists(marker) else f'The root is {path}'}"
        )


def require_original(root: str, binding: Binding, backup: str | None) -> None:
    """Raise Conflict if a marker file says that this root has replaced one that was in use."""
    marker = os.path.join(root, MARKER_NAME)
    if not exists(marker):
        return
    load = ""
    if backup is not None and binding.directory is not None:
        places = backup, root, binding.directory
        command = reload_command(binding.ring, binding.worker, *places, time.time())
        load = f"To load the backup, and set these files aside, run:\n  {command}\n"
    raise Conflict(
        f"the storage's root {root} was replaced or emptied while its worker was running, so "
        "writes that it has acknowledged may be missing here.  If you still have the original, "
        f"put it back, or mount its volume.  {_LAST_WRITES}.  {load}To give up the original's "
        f"writes, and keep these files, run:\n  {shlex.join(['rm', marker])}"
    )


def reload_command(
    ring: str, worker: str, backup: str, root: str, directory: str, when: float
) -> str:
    """Return a shell command that sets a stopped worker's files aside, and orders a recovery."""
    from uring.client.named_rings import state_file  # needs a POSIX system

    aside = f"{root}.{time.strftime('%Y%m%dT%H%M%SZ', time.gmtime(when))}"
    commands = (
        load_command(ring, worker, backup),
        shlex.join(["mv", root, aside]),
        shlex.join(["mv", os.path.join(directory, state_file.NAME), aside]),
    )
    return " && ".join(commands)
