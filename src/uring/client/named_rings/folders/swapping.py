"""Replaces a vnode's files with those from a backup, and deletes none.

The new files wait in a hidden folder, beside a *plan* that lists the files to set aside.  Renaming
that folder begins the swap, and from then on, a restart finishes it.  The plan is removed once the
old files have left, so that a repetition never takes a new file for an old one.
"""

from __future__ import annotations

import gc
import os
import re
import secrets
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from uring.client.named_rings.backups.patterns import select_files
from uring.client.named_rings.folders.snapshot import Snapshot
from uring.client.named_rings.folders.staging import INCOMING_PREFIX
from uring.client.named_rings.folders.tree import has_files, has_folder, remove_folder
from uring.core.recipes.rings import REPLACED_NAME
from uring.utils.system.durable_files import create_directory, sync_directory, write_new_file

PREFETCHED_NAME = f"{INCOMING_PREFIX}prefetched"
"""The folder in the root for downloads whose turn has not come yet."""
_BEGUN_PREFIX = ".swapping-"
_REPLACED_FOLDER = re.compile(r"([0-9]{1,5})-[0-9]{8}T[0-9]{6}Z-[0-9a-f]{8}")


def finish_swaps(root: str) -> None:
    for begun in list(Path(root).glob(f"{_BEGUN_PREFIX}*")):
        Swap(root, int(begun.name.removeprefix(_BEGUN_PREFIX))).finish()


def list_replaced(root: str) -> list[tuple[int, str]]:
    matches = (_REPLACED_FOLDER.fullmatch(it.name) for it in Path(root, REPLACED_NAME).glob("*"))
    return [(int(each[1]), each[0]) for each in matches if each]


class Swap:
    def __init__(self, root: str, vnode: int) -> None:
        self._root = Path(root)
        self._live = Path(root, str(vnode))
        self._waiting = Path(root, f"{INCOMING_PREFIX}backup-{vnode}")
        self._begun = Path(root, f"{_BEGUN_PREFIX}{vnode}")
        self.new_files = self._waiting / "files"

    def prepare(self) -> None:
        self.discard()
        self._waiting.mkdir()
        self.new_files.mkdir()

    def discard(self) -> None:
        remove_folder(str(self._waiting))

    def begin(self, patterns: Sequence[str]) -> None:
        """Without ``patterns``, all files are replaced.  Raises FilesInUse."""
        if not has_folder(str(self._live)):
            self.new_files.rename(self._live)
            return
        moment = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
        plan = [f"{self._live.name}-{moment}-{secrets.token_hex(4)}", *self._outgoing(patterns)]
        write_new_file(self._waiting / "plan", os.fsencode("\0".join(plan)))
        sync_directory(self._waiting)
        self._waiting.rename(self._begun)

    def finish(self) -> None:
        sync_directory(self._root)
        self.discard()
        if not self._begun.exists():
            return
        plan = self._begun / "plan"
        if plan.exists():
            folder, *names = os.fsdecode(plan.read_bytes()).split("\0")
            self._set_aside(names, self._root / REPLACED_NAME / folder)
            plan.unlink()
        sync_directory(self._begun)
        if (self._begun / "files").exists():
            create_directory(str(self._live))
            _merge(self._begun / "files", self._live)
        remove_folder(str(self._begun))
        sync_directory(self._root)

    def _outgoing(self, patterns: Sequence[str]) -> list[str]:
        """Return the files and folders that must leave, without the contents of those folders."""
        snapshot = Snapshot(str(self._live))
        paths = {os.path.relpath(each, self._live): each for each in snapshot.entries}
        del paths[os.curdir]
        selected = select_files(paths.keys(), patterns)
        # A file can be in the place of a new file's folder.
        selected |= {it for it in paths if os.path.isfile(paths[it]) and self._is_new(it)}
        snapshot.entries = {paths[name]: snapshot.entries[paths[name]] for name in selected}
        if snapshot.find_open_file():
            gc.collect()  # closes the connections that a program has merely forgotten
            snapshot.check_closed()
        return sorted(name for name in selected if os.path.dirname(name) not in selected)

    def _is_new(self, name: str) -> bool:
        return os.path.lexists(self.new_files / name)

    def _set_aside(self, names: Sequence[str], aside: Path) -> None:
        for name in names:
            create_directory(str((aside / name).parent))
            if os.path.lexists(self._live / name):
                (self._live / name).rename(aside / name)
        for top in (aside, self._live):
            for parent in {(top / name).parent for name in names}:
                sync_directory(parent)
        with suppress(OSError):
            if not has_files(str(aside)):  # an operator need not look at empty folders
                remove_folder(str(aside))


def _merge(source: Path, target: Path) -> None:
    for entry in list(source.iterdir()):
        if entry.is_dir() and (target / entry.name).is_dir():
            _merge(entry, target / entry.name)
        else:
            entry.rename(target / entry.name)
    sync_directory(target)
