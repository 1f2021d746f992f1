"""Decides what a swap sets aside, and finds whatever could stop it halfway."""

from __future__ import annotations

import errno
import gc
import os
import stat
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import NamedTuple

from uring.client.named_rings.backups.patterns import Patterns
from uring.client.named_rings.backups.selection import Selection, Tree
from uring.client.named_rings.errors import FilesInUse, LoadRefused
from uring.client.named_rings.folders.snapshot import find_open_file, is_open
from uring.client.named_rings.folders.tree import SQLITE_HEADER, shown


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
                if stat.S_ISDIR(status.st_mode) and groups.group_of_path(path) != "excluded":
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
