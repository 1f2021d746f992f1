"""Hides a vnode's incoming files until all of them have arrived intact.

They wait inside the root, which may be a mount point.  A backup tool watches all of the root, so
they have meaningless names there.  That rules out renaming a finished folder, and the files move to
their places one by one.  The worker marks the vnode as received only afterwards, so it drops
whatever a crash leaves behind.
"""

from __future__ import annotations

import hashlib
import os
import stat
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from uring.client.named_rings.folders.checks import damaged, verify_file
from uring.client.named_rings.folders.pieces import Check, Page, Part, path_within
from uring.client.named_rings.folders.tree import (
    LITESTREAM_SUFFIX,
    SQLITE_HEADER,
    SQLITE_SUFFIXES,
    has_folder,
    remove_folder,
)
from uring.client.named_rings.folders.writing import (
    PieceWriter,
    create_subfolder,
    finish_subfolders,
)
from uring.utils.system.durable_files import sync_directory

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
        """The mode and the real name of each complete entry, followed by a zero byte."""
        self._manifest = os.path.join(self._folder, "manifest")
        """The same for each entry that the sender's checks have named."""
        self._pages = Path(self._folder, "pages")
        """One byte for each page of the manifest that was verified since the last write."""

    def begin(self) -> None:
        self.remove()
        os.mkdir(self._folder)

    def remove(self) -> None:
        remove_folder(self._folder)

    def add(self, writer: PieceWriter) -> None:
        parts = writer.parts
        if not has_folder(self._folder):
            raise damaged(parts[0].path, "has arrived without the first piece")
        self._pages.unlink(missing_ok=True)
        _append_modes(self._index, (part for part in parts if part.is_last))
        writer.write_files([self._path_of(part.path) for part in parts])

    def verify(self, checks: Iterable[Check]) -> None:
        """Read files back.  Raises DamagedCopy."""
        for check in checks:
            if not stat.S_ISDIR(check.mode):
                verify_file(self._path_of(check.path), check)

    def verify_page(self, page: Page) -> None:
        """Also make sure that no page was skipped."""
        self.verify(page.checks)
        if page.number != (self._pages.stat().st_size if self._pages.exists() else 0):
            raise ValueError(INCOMPLETE)
        _append_modes(self._manifest, page.checks)
        with self._pages.open("ab") as pages:
            pages.write(b".")

    def verify_names(self) -> None:
        """Raise DamagedCopy unless the complete entries are exactly those of the manifest."""
        expected = _read_modes(self._manifest).items()
        found = _read_modes(self._index).items()
        if missing := expected - found:
            raise damaged(min(missing)[0], "is incomplete, or has the wrong mode")
        if unknown := found - expected:
            raise damaged(min(unknown)[0], "is not in the sender's manifest")

    def publish(self, folder: str, entries: int) -> None:
        """Give all files their real names in ``folder``, and return once that is durable."""
        modes = _read_modes(self._index)
        if len(modes) != entries:
            raise ValueError(INCOMPLETE)
        paths = {name: os.path.join(folder, os.fsdecode(name)) for name in modes}
        files = [name for name, mode in modes.items() if not stat.S_ISDIR(mode)]
        databases = set(filter(self._is_database, files))
        subfolders = {
            path_within(folder, name): mode for name, mode in modes.items() if stat.S_ISDIR(mode)
        }
        for path, mode in subfolders.items():
            create_subfolder(path, mode)
        for name in databases:
            _remove_database(paths[name])
        # A program that finds a database must also find its log.  With other engines or encryption,
        # the log can still be recognized by its longer name.
        for name in sorted(files, key=lambda name: (name in databases, -len(name))):
            os.rename(self._path_of(name), paths[name])
        self.remove()
        finish_subfolders(subfolders)
        for path in subfolders:
            with suppress(FileNotFoundError):  # a sidecar may already have reset its metadata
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
    content = Path(path).read_bytes() if os.path.exists(path) else b""
    records = (each.split(b" ", 1) for each in content.split(b"\0")[:-1])
    return {name: int(mode) for mode, name in records}


def _remove_database(path: str) -> None:
    """Remove all files of a database that is about to be replaced.

    A sidecar may have recreated them since the drop, and a stale log would corrupt the new one.
    """
    for suffix in ("", *SQLITE_SUFFIXES):
        if os.path.isfile(path + suffix):
            with suppress(FileNotFoundError):
                os.unlink(path + suffix)
    parent, name = os.path.split(path)
    metadata = os.path.join(parent, f".{name}{LITESTREAM_SUFFIX}")
    if os.path.isdir(metadata):
        remove_folder(metadata)
