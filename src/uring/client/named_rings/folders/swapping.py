"""Replaces a vnode's files with those from a backup, and deletes none.

The new files wait in a hidden folder, beside a *plan* that lists the files to set aside.  Renaming
that folder begins the swap, and from then on, a restart finishes it.  The plan is removed once the
old files have left, so that a repetition never takes a new file for an old one.  Read-only
folders are writable meanwhile, until the *modes* beside the plan are applied.
"""

from __future__ import annotations

import os
import re
import secrets
import stat
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from uring.client.named_rings.backups.selection import Selection
from uring.client.named_rings.folders.staging import INCOMING_PREFIX
from uring.client.named_rings.folders.swap_plan import check_writable, may, plan_swap
from uring.client.named_rings.folders.tree import has_files, has_folder, remove_folder
from uring.core.recipes.rings import REPLACED_NAME
from uring.utils.system.durable_files import create_directory, sync_directory, write_new_file

PREFETCHED_NAME = f"{INCOMING_PREFIX}prefetched"
"""The folder in the root for downloads whose turn has not come yet."""
_BEGUN_PREFIX = ".swapping-"
_REPLACED_FOLDER = re.compile(r"([0-9]{1,5})-[0-9]{8}T[0-9]{6}Z-[0-9a-f]{8}")


class SetAside(NamedTuple):
    folder: str = ""
    """The name of the folder in ``.replaced``."""
    files: Sequence[str] = ()


def finish_swaps(root: str) -> list[int]:
    """Return the vnodes whose swap still fails.  They lack some files, and must stay closed."""
    unfinished = []
    for begun in sorted(Path(root).glob(f"{_BEGUN_PREFIX}*")):
        vnode = int(begun.name.removeprefix(_BEGUN_PREFIX))
        try:
            Swap(root, vnode).finish()
        except OSError:  # the worker tries again, and reports the cause
            unfinished.append(vnode)
    return unfinished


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

    def begin(self, selection: Selection, keeps_sets: bool = False, token: int = 0) -> SetAside:
        """Return what the order with this token sets aside.  Raises LoadRefused or FilesInUse."""
        if not has_folder(str(self._live)):
            self.new_files.rename(self._live)
            return SetAside()
        plan = plan_swap(self._live, self.new_files, selection, keeps_sets)
        if plan.names and os.path.lexists(self._root / REPLACED_NAME):
            check_writable(self._root / REPLACED_NAME, self._waiting.stat().st_dev)
        tag = f"{token % 0x100_0000:06x}" if token else secrets.token_hex(3)
        earlier = self._find_set_aside(tag)
        folder = self._new_folder(tag)
        _write_list(self._waiting / "plan", [folder, *plan.names])
        _write_list(self._waiting / "modes", [f"{mode} {it}" for it, mode in plan.modes.items()])
        sync_directory(self._waiting)
        self._waiting.rename(self._begun)
        return earlier or (SetAside(folder, plan.files) if plan.files else SetAside())

    def _new_folder(self, tag: str) -> str:
        moment = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
        names = (f"{self._live.name}-{moment}-{tag}{number:02x}" for number in range(0x100))
        return next(it for it in names if not os.path.lexists(self._root / REPLACED_NAME / it))

    def _find_set_aside(self, tag: str) -> SetAside | None:
        """After a crash, an order is carried out again, which only replaces the backup's files."""
        folders = (self._root / REPLACED_NAME).glob(f"{self._live.name}-*Z-{tag}??")
        if (folder := min(folders, default=None)) is None:
            return None
        files = (each for each in folder.rglob("*") if each.is_file())
        return SetAside(folder.name, sorted(str(each.relative_to(folder)) for each in files))

    def finish(self) -> None:
        sync_directory(self._root)
        self.discard()
        if not self._begun.exists():
            return
        plan = self._begun / "plan"
        if plan.exists():
            folder, *names = _read_list(plan)
            self._set_aside(names, self._root / REPLACED_NAME / folder)
            plan.unlink()
        sync_directory(self._begun)
        if (self._begun / "files").exists():
            create_directory(str(self._live))
            _merge(self._begun / "files", self._live)
            # Another merge would make folders writable again, after their modes are forgotten.
            remove_folder(str(self._begun / "files"))
            sync_directory(self._begun)
        if (self._begun / "modes").exists():
            self._set_modes(_read_list(self._begun / "modes"))
        remove_folder(str(self._begun))
        sync_directory(self._root)

    def _set_aside(self, names: Sequence[str], aside: Path) -> None:
        for name in names:
            create_directory(str((aside / name).parent))
            if os.path.lexists(self._live / name):
                _move(self._live / name, aside / name)
        for top in (aside, self._live):
            for parent in {(top / name).parent for name in names}:
                sync_directory(parent)
        with suppress(OSError):
            if not has_files(str(aside)):  # an operator need not look at empty folders
                remove_folder(str(aside))

    def _set_modes(self, modes: Sequence[str]) -> None:
        for mode, name in (each.split(" ", 1) for each in modes):
            with suppress(FileNotFoundError):  # another program may have removed it
                (self._live / name).chmod(int(mode))
                sync_directory(self._live / name)


def _write_list(path: Path, texts: Sequence[str]) -> None:
    write_new_file(path, os.fsencode("\0".join(texts)))


def _read_list(path: Path) -> list[str]:
    return [each for each in os.fsdecode(path.read_bytes()).split("\0") if each]


def _merge(source: Path, target: Path) -> None:
    for entry in list(source.iterdir()):
        if (target / entry.name).is_dir():
            _merge(entry, target / entry.name)
        else:
            _move(entry, target / entry.name)
    sync_directory(target)


def _move(source: Path, target: Path) -> None:
    """Moving a folder also changes it, because its entry ``..`` gets another target."""
    for path in source.parent, source, target.parent:
        mode = path.lstat().st_mode
        if stat.S_ISDIR(mode) and not may(path, os.W_OK):
            path.chmod(stat.S_IMODE(mode) | stat.S_IWUSR)
    source.rename(target)
