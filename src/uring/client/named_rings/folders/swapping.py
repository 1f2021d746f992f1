"""Replaces a vnode's files with those from a backup, and deletes none.

The new files wait in a hidden folder, beside a *plan* that lists the files to set aside.  Renaming
that folder begins the swap, and from then on, a restart finishes it.  The plan is removed once the
old files have left, so that a retry never takes a new file for an old one.  Read-only folders are
writable meanwhile, until the *modes* beside the plan are applied.
"""

from __future__ import annotations

import errno
import gc
import os
import re
import secrets
import stat
import time
from collections.abc import Sequence
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import NamedTuple

from uring.client.named_rings.backups.shared.options import Patterns
from uring.client.named_rings.backups.shared.rollback_selection import Selection, Tree
from uring.client.named_rings.errors import FilesInUse, LoadRefused
from uring.client.named_rings.folders.files import (
    SQLITE_HEADER,
    find_open_file,
    has_files,
    has_folder,
    is_open,
    remove_folder,
    shown,
)
from uring.client.named_rings.folders.loading import INCOMING_PREFIX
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
        self._waiting.mkdir(0o700)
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


# -- planning --------------------------------------------------------------------------------------
#
# Decides what a swap sets aside, and finds whatever could stop it halfway.


class SwapPlan(NamedTuple):
    names: list[str]
    """The files and folders that must leave, without the contents of those folders."""
    files: list[str]
    """All files that leave."""
    modes: dict[str, int]
    """The modes that some folders get at the end.  The vnode's own folder is ""."""


class _Listing:
    """Follows no link, and enters no folder that the backup excludes."""

    def __init__(self, folder: Path, groups: Patterns) -> None:
        self.folder = folder
        self.statuses = {"": folder.lstat()}
        self.unreadable: set[str] = set()
        folders = set()
        pending = [""]
        while pending:
            parent = pending.pop()
            found = self._read(parent)
            self.statuses |= found
            for path, status in found.items():
                if stat.S_ISDIR(status.st_mode) and groups.group_of(path) != "excluded":
                    folders.add(path)
                    pending.append(path)
        folders -= self.unreadable
        files = {path for path, status in self.statuses.items() if stat.S_ISREG(status.st_mode)}
        others = self.statuses.keys() - files - folders - {""}
        self.tree = Tree(files, folders, cache(self._is_database), others)

    def mode_of(self, path: str) -> int:
        return stat.S_IMODE(self.statuses[path].st_mode)

    def _read(self, parent: str) -> dict[str, os.stat_result]:
        found = {}
        try:
            for name in os.listdir(f"{self.folder / parent}/."):  # the dot needs search permission
                with suppress(FileNotFoundError):
                    found[os.path.join(parent, name)] = (self.folder / parent / name).lstat()
        except FileNotFoundError:
            return {}
        except PermissionError:
            self.unreadable.add(parent)
            return {}
        return found

    def _is_database(self, path: str) -> bool:
        # Closing a file releases all of the process's POSIX locks on it.  Taking an open file for
        # a database at worst keeps it with its log.
        if is_open(self.statuses[path]):
            return True
        with suppress(OSError), open(self.folder / path, "rb", buffering=0) as file:
            return file.read(len(SQLITE_HEADER)) == SQLITE_HEADER
        return False


def plan_swap(folder: Path, new_files: Path, selection: Selection, keeps_sets: bool) -> SwapPlan:
    """Change nothing.  Raises LoadRefused or FilesInUse."""
    live = _Listing(folder, selection.groups)
    new = _Listing(new_files, Patterns())
    _check_selection(live, new.tree, selection, keeps_sets)
    outgoing = selection.outgoing(live.tree, new.tree)
    names = sorted(it for it in outgoing if os.path.dirname(it) not in outgoing)
    files = sorted(outgoing & live.tree.files)
    staying = {"", *live.tree.folders} - outgoing
    arriving = new.tree.paths - staying
    changed = {os.path.dirname(it) for it in (*names, *arriving)} & staying
    modes = _final_modes(live, new, selection, staying, changed)
    _check_closed(live, files)
    for path in sorted({*names, *changed, *(modes.keys() & staying)}):
        _check_changeable(live, path, new.statuses[""].st_dev, is_leaving=path in outgoing)
    return SwapPlan(names, files, modes)


def check_writable(folder: Path, device: int) -> None:
    """Raise LoadRefused unless files can be renamed from ``device`` into the folder."""
    status = folder.lstat()
    if not stat.S_ISDIR(status.st_mode) or status.st_dev != device:
        raise LoadRefused(f"{shown(str(folder))} is not a folder on the root's volume; rename it")
    if not may(folder, os.R_OK | os.W_OK | os.X_OK):
        raise LoadRefused(f"the worker's user may not write to {shown(str(folder))}; allow that")


def may(path: Path, permissions: int) -> bool:
    return os.access(path, permissions, effective_ids=True)


def _check_selection(live: _Listing, new: Tree, selection: Selection, keeps_sets: bool) -> None:
    for path in sorted(live.unreadable):
        if not path or path in new.folders or selection.includes(path):
            where = shown(str(live.folder / path))
            raise LoadRefused(f"the worker's user may not read {where}; allow that")
    if obstacles := selection.find_obstacles(live.tree, new):
        obstacle = min(obstacles)
        raise LoadRefused(
            f"{shown(str(live.folder / obstacle))} is in the way of the backup's files, but must "
            "stay, as it is unselected or excluded, or is or has a link; move it away"
        )
    if keeps_sets and (companions := selection.find_companions(live.tree, new)):
        left, selected = min(companions.items())
        raise LoadRefused(
            f"{shown(selected)} would be separated from {shown(left)}, which is newer than the "
            "last backup; make one --file match both, as with a final *, or add --force to leave it"
        )


def _check_changeable(live: _Listing, path: str, device: int, is_leaving: bool) -> None:
    """A folder needs write permission to be moved, and to gain or lose an entry."""
    status = live.statuses[path]
    parent = live.statuses[os.path.dirname(path)]
    where = shown(str(live.folder / path))
    is_folder = stat.S_ISDIR(status.st_mode)
    if is_folder and status.st_dev != device:
        raise LoadRefused(
            f"{where} is a mount point, to or from which no file can move; unmount it"
        )
    if _is_own(status):
        is_fixed = _is_immutable(live.folder / path, status)
    else:
        is_fixed = is_leaving and bool(parent.st_mode & stat.S_ISVTX) and not _is_own(parent)
    gets_permission = _is_own(status) and not status.st_mode & stat.S_IWUSR
    if is_fixed or (is_folder and not gets_permission and not may(live.folder / path, os.W_OK)):
        raise LoadRefused(f"the worker's user may not change {where}; correct its owner or flags")


def _is_immutable(path: Path, status: os.stat_result) -> bool:
    """``access`` would miss the flag append-only, and any flag of a read-only file."""
    try:
        os.utime(path, ns=(status.st_atime_ns, status.st_mtime_ns))
    except OSError as error:
        return error.errno != errno.ENOENT
    return False


def _is_own(status: os.stat_result) -> bool:
    return os.geteuid() in (0, status.st_uid)


def _check_closed(live: _Listing, files: list[str]) -> None:
    statuses = {str(live.folder / path): live.statuses[path] for path in files}
    if find_open_file(statuses):
        gc.collect()  # closes the connections that a program has merely forgotten
        if path := find_open_file(statuses):
            raise FilesInUse.of_open_file(shown(path))


def _final_modes(
    live: _Listing, new: _Listing, selection: Selection, staying: set[str], changed: set[str]
) -> dict[str, int]:
    """Return the modes that the swap must suspend, and those of selected folders that stay."""
    modes = {path: live.mode_of(path) for path in changed if _is_own(live.statuses[path])}
    modes |= {path: new.mode_of(path) for path in new.tree.folders - staying}
    modes = {path: mode for path, mode in modes.items() if not mode & stat.S_IWUSR}
    for path in new.tree.folders & staying:
        mode = live.mode_of(path) & ~0o777 | new.mode_of(path) & 0o777
        if mode != live.mode_of(path) and selection.includes(path) and _is_own(live.statuses[path]):
            modes[path] = mode
    return modes
