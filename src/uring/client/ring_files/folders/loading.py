"""Receives a moving vnode's pieces, and puts its files in place once all are there and verified.

A dump ends with the sender's checksums.  The files are read back and compared with those only after
the last write, because a misplaced write could damage a range that was already verified.
"""

import errno
import hashlib
import os
import stat
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path

from uring.client.named_rings.errors import StorageRefused
from uring.client.named_rings.storage import links_loading
from uring.client.ring_files.folders.files import (
    LITESTREAM_SUFFIX,
    SQLITE_HEADER,
    SQLITE_SUFFIXES,
    has_folder,
    remove_folder,
)
from uring.client.ring_files.folders.pieces import (
    BLOCK_BYTES,
    END_OF_HOLE,
    Check,
    Header,
    Page,
    Part,
    damaged,
    decode,
    path_within,
    remove_padding,
    space_for,
    verify_file,
)
from uring.client.ring_files.folders.root import Root
from uring.client.ring_files.folders.space import NoSpace, Reservation
from uring.utils.system.durable_files import sync, sync_directory
from uring.utils.system.file_checks import exists, is_dir, is_file


class Loader:
    def __init__(self, root: Root, create_folder: Callable[[int], object]) -> None:
        self._root = root
        self._create_folder = create_folder
        self._incoming: dict[int, Reservation] = {}

    def load(self, vnode: int, piece: bytes) -> None:
        folder = self._root.folder(vnode)
        has_folder(folder)  # refuses a link
        parts = decode(piece)
        header = _checked_header(piece, parts)
        parts = remove_padding(parts, header.page)
        for part in parts:
            if part.is_last:  # a staged file's name is not used before then
                path_within(folder, part.path)
        self._root.create()
        try:
            self._load(vnode, parts, header)
        except NoSpace:
            self.discard(vnode)
            raise

    def discard(self, vnode: int) -> None:
        """Remove the files that an unfinished move of this vnode has left."""
        self._release(vnode)
        self._staging(vnode).remove()

    def _load(self, vnode: int, parts: list[Part], header: Header) -> None:
        # If the calling worker is known, it checks after the last piece that none was missing.
        if len(links := links_loading(vnode)) == 1:
            links[0].last_steps.setdefault(vnode, {})[self] = partial(self._check_published, vnode)
        if header.is_first:
            self.discard(vnode)
            self._reserve(vnode, is_exact=True).require(header.size, header.entries)
            self._staging(vnode).begin()
        elif vnode not in self._incoming:  # another object has loaded the earlier pieces
            self._reserve(vnode, is_exact=False)
        if parts:
            self._stage(vnode, parts)
        if header.page is not None:
            self._staging(vnode).verify_page(header.page)
            if header.is_last:
                self._staging(vnode).verify_names()
        if header.is_last:
            self._publish(vnode, header.entries, header.mode)

    def _stage(self, vnode: int, parts: list[Part]) -> None:
        writer = PieceWriter(parts)
        reservation = self._incoming[vnode]
        size = reservation.used_size + writer.size
        entries = reservation.used_entries + writer.entries
        reservation.require(size, entries)  # other programs use the disk, too
        self._staging(vnode).add(writer)
        reservation.used_size = size
        reservation.used_entries = entries

    def _publish(self, vnode: int, entries: int, mode: int | None) -> None:
        self._create_folder(vnode)
        self._staging(vnode).publish(self._root.folder(vnode), entries, mode)
        self._release(vnode)

    def _check_published(self, vnode: int) -> None:
        if vnode in self._incoming:
            raise StorageRefused(INCOMPLETE)

    def _staging(self, vnode: int) -> Staging:
        return Staging(self._root.path, vnode)

    def _reserve(self, vnode: int, is_exact: bool) -> Reservation:
        self._incoming[vnode] = Reservation(self._root.path, is_exact)
        return self._incoming[vnode]

    def _release(self, vnode: int) -> None:
        if vnode in self._incoming:
            self._incoming.pop(vnode).release()


def _checked_header(piece: bytes, parts: list[Part]) -> Header:
    """Return a received piece's header.  Raises DamagedCopy if the piece is malformed."""
    first = parts[0]
    for part in parts:
        if len(part.data) >= len(piece):  # reading such a view could crash the process
            raise damaged(part.path, "was decoded wrongly")
        if part.header is not None and part is not first:
            raise damaged(part.path, "has arrived out of order")
    header = first.header
    if header is None or (header.is_last and header.page is None):
        raise damaged(first.path, "has arrived without its header or its manifest")
    return header


# -- hiding the files until all have arrived intact ------------------------------------------------
#
# They wait inside the root, which may be a mount point.  A backup tool watches all of the root, so
# they have meaningless names there.  That rules out renaming a finished folder, and the files move
# to their places one by one.  The worker marks the vnode as received only afterwards, so it drops
# whatever a crash leaves behind.

INCOMPLETE = "some of the vnode's pieces are missing; load all pieces of one dump, in their order"
INCOMING_PREFIX = ".incoming-"


def remove_leftovers(root: str) -> None:
    for name in os.listdir(root):
        if name.startswith(INCOMING_PREFIX):
            remove_folder(os.path.join(root, name))


class Staging:
    def __init__(self, root: str, vnode: int) -> None:
        self._folder = os.path.join(root, f"{INCOMING_PREFIX}{vnode}")
        self._index = os.path.join(self._folder, "index")
        """The path of a file that lists the mode and name of everything that has arrived."""
        self._manifest = os.path.join(self._folder, "manifest")
        """The path of a file that lists the mode and name of everything that the sender has."""
        self._pages = Path(self._folder, "pages")
        """The path of a file that grows by one byte for each verified batch of checksums."""

    def begin(self) -> None:
        self.remove()
        os.mkdir(self._folder, 0o700)  # the vnode's folder may be all that protects its files

    def remove(self) -> None:
        remove_folder(self._folder)

    def add(self, writer: PieceWriter) -> None:
        parts = writer.parts
        if not has_folder(self._folder):
            raise damaged(parts[0].path, "has arrived without the first piece")
        self._pages.unlink(missing_ok=True)
        _append_modes(self._index, (part for part in parts if part.is_last))
        writer.write_files([self._path_of(part.path) for part in parts])

    def verify_page(self, page: Page) -> None:
        """Verify the received files against a batch of checksums.  Raises DamagedCopy."""
        for check in page.checks:
            if not stat.S_ISDIR(check.mode):
                verify_file(self._path_of(check.path), check)
        if page.number != (self._pages.stat().st_size if exists(self._pages) else 0):
            raise ValueError(INCOMPLETE)
        _append_modes(self._manifest, page.checks)
        with self._pages.open("ab") as pages:
            pages.write(b".")

    def verify_names(self) -> None:
        """Raise DamagedCopy unless exactly the files that the sender has listed have arrived."""
        expected = _read_modes(self._manifest).items()
        found = _read_modes(self._index).items()
        if missing := expected - found:
            raise damaged(min(missing)[0], "is incomplete, or has the wrong mode")
        if unknown := found - expected:
            raise damaged(min(unknown)[0], "is not in the sender's manifest")

    def publish(self, folder: str, entries: int, folder_mode: int | None = None) -> None:
        """Move the received files, ``entries`` in all, into the vnode's ``folder``, durably."""
        modes = _read_modes(self._index)
        if len(modes) != entries:
            raise ValueError(INCOMPLETE)
        paths = {name: os.path.join(folder, os.fsdecode(name)) for name in modes}
        files = [name for name, mode in modes.items() if not stat.S_ISDIR(mode)]
        databases = set(filter(self._is_database, files))
        subfolders = {
            path_within(folder, name): mode for name, mode in modes.items() if stat.S_ISDIR(mode)
        }
        folders = subfolders if folder_mode is None else {folder: folder_mode, **subfolders}
        for path, mode in folders.items():
            create_subfolder(path, mode)
        for name in databases:
            _remove_database(paths[name])
        # A program that finds a database must also find its log.  With other engines or encryption,
        # the log can still be recognized by its longer name.
        for name in sorted(files, key=lambda name: (name in databases, -len(name))):
            os.rename(self._path_of(name), paths[name])
        self.remove()
        finish_subfolders(folders)
        for path in subfolders:
            with suppress(FileNotFoundError):  # Litestream may have removed its metadata
                sync_directory(path)
        sync_directory(folder)
        sync_directory(os.path.dirname(folder))

    def _path_of(self, name: bytes) -> str:
        return os.path.join(self._folder, hashlib.sha256(name).hexdigest()[:32] + ".part")

    def _is_database(self, name: bytes) -> bool:
        with open(self._path_of(name), "rb", buffering=0) as file:
            return file.read(len(SQLITE_HEADER)) == SQLITE_HEADER


def _append_modes(path: str, entries: Iterable[Part | Check]) -> None:
    if records := dict.fromkeys(b"%d %b\0" % (each.mode, each.path) for each in entries):
        with open(path, "ab") as file:
            file.writelines(records)


def _read_modes(path: str) -> dict[bytes, int]:
    content = Path(path).read_bytes() if exists(path) else b""
    records = (each.split(b" ", 1) for each in content.split(b"\0")[:-1])
    return {name: int(mode) for mode, name in records}


def _remove_database(path: str) -> None:
    """Remove all files of a database that is about to be replaced.

    A tool such as Litestream may have recreated them, and an old log would corrupt the new one.
    """
    for suffix in ("", *SQLITE_SUFFIXES):
        if is_file(path + suffix):
            with suppress(FileNotFoundError):
                os.unlink(path + suffix)
    parent, name = os.path.split(path)
    metadata = os.path.join(parent, f".{name}{LITESTREAM_SUFFIX}")
    if is_dir(metadata):
        remove_folder(metadata)


# -- writing a piece's parts to their files --------------------------------------------------------

SYNC_BYTES = 16 << 20
"""A large incoming file is synced each time it grows by this much, so that no sync takes long."""
_MISPLACED = (errno.ENOENT, errno.EINVAL, errno.EFBIG)
"""The errors from writing a range of a file that was never created, or at an impossible offset."""


def create_subfolder(path: str, mode: int) -> None:
    """Create a folder with ``mode``, but writable for its owner, so that it can be filled."""
    os.makedirs(path, mode & 0o777 | stat.S_IRWXU, exist_ok=True)
    _set_folder_mode(path, mode | stat.S_IRWXU)  # an earlier attempt may have made it read-only


def finish_subfolders(modes: Mapping[str, int]) -> None:
    """Set the final permissions of folders, by path, once they are filled.  It does not sync."""
    for path in sorted(modes, reverse=True):
        with suppress(FileNotFoundError):  # Litestream may have removed its metadata
            _set_folder_mode(path, modes[path] | stat.S_IRUSR | stat.S_IXUSR)


def _set_folder_mode(path: str, mode: int) -> None:
    current = os.stat(path).st_mode
    if (current ^ mode) & 0o777:
        # An inherited setgid bit is how a shared root passes on its group.
        os.chmod(path, mode & 0o777 | current & stat.S_ISGID)


def set_attributes(descriptor: int, mode: int, modified_ns: int) -> None:
    os.fchmod(descriptor, mode & 0o777 | stat.S_IRUSR)
    os.utime(descriptor, ns=(modified_ns, modified_ns))


class PieceWriter:
    def __init__(self, parts: Sequence[Part]) -> None:
        self.parts = parts
        folders = sum(stat.S_ISDIR(part.mode) for part in parts)
        lengths = (len(part.data) for part in parts if part.data != END_OF_HOLE)
        self.size = folders * BLOCK_BYTES + sum(map(space_for, lengths))
        self.entries = sum(part.is_last for part in parts)

    def write_files(self, paths: Sequence[str]) -> None:
        """Write each part to its path in ``paths``, and sync each file that is now complete."""
        complete = []
        for path, part in zip(paths, self.parts, strict=True):
            if not stat.S_ISDIR(part.mode):
                with _naming_errors(part):
                    _write_part(path, part)
                if part.is_last:
                    complete.append((path, part))
        # Syncing after all writes lets the file system commit them together.
        for path, part in complete:
            with _naming_errors(part), open(path, "rb", buffering=0) as file:
                sync(file.fileno())


@contextmanager
def _naming_errors(part: Part) -> Iterator[None]:
    """Turn an error from writing to a wrong file or offset into DamagedCopy for this part."""
    try:
        yield
    except OSError as error:
        if error.errno in _MISPLACED:
            fault = f"cannot be written at byte {part.offset} ({error.strerror})"
            raise damaged(part.path, fault) from error
        raise


def _write_part(path: str, part: Part) -> None:
    flags = os.O_WRONLY | os.O_NOFOLLOW | (0 if part.offset else os.O_CREAT | os.O_TRUNC)
    length = part.offset + len(part.data)
    with open(os.open(path, flags, 0o600), "wb") as file:
        if part.data != END_OF_HOLE:
            file.seek(part.offset)
            file.write(part.data)
        file.flush()
        if file.tell() < length:
            file.truncate(length)
        if part.is_last:
            set_attributes(file.fileno(), part.mode, part.modified_ns)
        elif length // SYNC_BYTES > part.offset // SYNC_BYTES:
            sync(file.fileno())
