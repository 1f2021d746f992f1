"""Replaces a vnode's files with those from a backup.  The old files are set aside, not deleted.

The new files wait in a hidden folder, beside a *plan* that lists the old files.  Renaming that
folder begins the swap, which then continues even after a restart.  If any old file cannot be moved,
the others are moved back, and the swap is cancelled.  Once all are set aside, the plan is removed,
so that a retry never mistakes a new file for an old one.  From then on, the swap cannot be
cancelled.  Read-only folders are made writable during the swap, and get their modes back
afterwards.
"""

import errno
import gc
import os
import re
import secrets
import stat
import time
from collections.abc import Callable, Mapping, Sequence, Set
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import NamedTuple

from uring.client.named_rings.errors import FilesInUse, LoadRefused, shown
from uring.client.ring_files.backups.shared.options import Patterns
from uring.client.ring_files.backups.shared.rollback_selection import Selection, Tree
from uring.client.ring_files.folders.files import (
    SQLITE_HEADER,
    find_open_file,
    has_files,
    has_folder,
    is_open,
    remove_folder,
)
from uring.client.ring_files.folders.loading import INCOMING_PREFIX
from uring.core.recipes.rings.orders import REPLACED_NAME
from uring.utils.system.durable_files import create_directory, sync_directory, write_new_file
from uring.utils.system.file_checks import exists, is_dir

PREFETCHED_NAME = f"{INCOMING_PREFIX}prefetched"
"""The folder in the root for vnodes that are downloaded ahead of their swap."""
_BEGUN_PREFIX = ".swapping-"
_REPLACED_FOLDER = re.compile(r"([0-9]{1,5})-[0-9]{8}T[0-9]{6}Z-[0-9a-f]{8}")


class SetAside(NamedTuple):
    folder: str = ""
    """The subfolder of the root's ``.replaced`` that has the replaced files."""
    files: Sequence[str] = ()


def finish_swaps(root: str) -> list[int]:
    """Finish the swaps that a crash has interrupted.  Return the vnodes for which that fails."""
    unfinished = []
    names = os.listdir(root) if is_dir(root) else []  # glob() would hide a failed listing
    for name in sorted(each for each in names if each.startswith(_BEGUN_PREFIX)):
        vnode = int(name.removeprefix(_BEGUN_PREFIX))
        try:
            Swap(root, vnode).finish()
        except LoadRefused:  # it is cancelled, and its order is carried out again
            continue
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

    def begin(
        self,
        selection: Selection,
        keeps_sets: bool = False,
        token: int = 0,
        check_unlocked: Callable[[Sequence[str]], None] = lambda files: None,
    ) -> SetAside:
        """Commit to replacing a vnode's selected files, and return what will be set aside.

        With ``keeps_sets``, refuse to separate related files.  ``token`` identifies a retry of the
        same order.  Raises LoadRefused or FilesInUse, or whatever ``check_unlocked`` raises.
        """
        if not has_folder(str(self._live)):
            self.new_files.rename(self._live)
            return SetAside()
        plan = plan_swap(self._live, self.new_files, selection, keeps_sets)
        if plan.names and exists(self._root / REPLACED_NAME, follow_symlinks=False):
            check_writable(self._root / REPLACED_NAME, self._waiting.stat().st_dev)
        check_unlocked(plan.files)
        tag = f"{token % 0x100_0000:06x}" if token else secrets.token_hex(3)
        earlier = self._find_set_aside(tag)
        folder = self._new_folder(tag)
        _write_list(self._waiting / "plan", [folder, *plan.names])
        _write_modes(self._waiting / "modes", plan.modes)
        _write_modes(self._waiting / "old-modes", plan.old_modes)
        sync_directory(self._waiting)
        self._waiting.rename(self._begun)
        return earlier or (SetAside(folder, plan.files) if plan.files else SetAside())

    def _new_folder(self, tag: str) -> str:
        moment = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
        names = (f"{self._live.name}-{moment}-{tag}{number:02x}" for number in range(0x100))
        return next(
            it for it in names if not exists(self._root / REPLACED_NAME / it, follow_symlinks=False)
        )

    def _find_set_aside(self, tag: str) -> SetAside | None:
        """Return the files that an earlier attempt at the order ``tag`` has set aside, or None."""
        folders = (self._root / REPLACED_NAME).glob(f"{self._live.name}-*Z-{tag}??")
        if (folder := min(folders, default=None)) is None:
            return None
        files = (each for each in folder.rglob("*") if each.is_file())
        return SetAside(folder.name, sorted(str(each.relative_to(folder)) for each in files))

    def finish(self) -> None:
        """Move the old files out and the new ones in.  After an OSError, call it again.

        Raises LoadRefused if an old file cannot be moved, in which case the swap is undone.
        """
        sync_directory(self._root)
        if exists(self.new_files):  # an earlier call has failed just after the cancellation
            raise LoadRefused("the current files cannot be set aside; check the worker's disk")
        self.discard()
        if not exists(self._begun):
            return
        plan = self._begun / "plan"
        if exists(plan):
            folder, *names = _read_list(plan)
            aside = self._root / REPLACED_NAME / folder
            try:
                self._set_aside(names, aside)
            except OSError as error:
                self._cancel(aside)
                raise _refusal(error) from error
            plan.unlink()
        sync_directory(self._begun)
        if exists(self._begun / "files"):
            create_directory(str(self._live))
            _merge(self._begun / "files", self._live)
            # Another merge would make folders writable again, after their modes are forgotten.
            remove_folder(str(self._begun / "files"))
            sync_directory(self._begun)
        self._set_modes(self._begun / "modes")
        remove_folder(str(self._begun))
        sync_directory(self._root)

    def _set_aside(self, names: Sequence[str], aside: Path) -> None:
        for name in names:
            create_directory(str((aside / name).parent))
            if exists(self._live / name, follow_symlinks=False):
                _move(self._live / name, aside / name)
        for top in (aside, self._live):
            for parent in {(top / name).parent for name in names}:
                sync_directory(parent)
        _remove_if_empty(aside)

    def _cancel(self, aside: Path) -> None:
        if exists(aside):
            _merge(aside, self._live)
            _remove_if_empty(aside)
        self._set_modes(self._begun / "old-modes")
        self._begun.rename(self._waiting)
        sync_directory(self._root)

    def _set_modes(self, modes: Path) -> None:
        lines = _read_list(modes) if exists(modes) else []
        for mode, name in (each.split(" ", 1) for each in lines):
            folder = self._live / name
            with suppress(FileNotFoundError):  # another program may have removed it
                if stat.S_IMODE(folder.stat().st_mode) != int(mode):  # it may be immutable
                    folder.chmod(int(mode))
                sync_directory(folder)


def _refusal(error: OSError) -> LoadRefused:
    advice = "correct the owner or the flags of it and its folder, or check the disk"
    if error.errno in (errno.EXDEV, errno.EBUSY):
        advice = "unmount it, or replace it with a copy if it is in an overlay's lower layer"
    where = shown(str(error.filename or "a file"))
    return LoadRefused(f"{where} cannot be set aside ({error.strerror}); {advice}")


def _remove_if_empty(folder: Path) -> None:
    with suppress(OSError):
        if not has_files(str(folder)):
            remove_folder(str(folder))


def _write_modes(path: Path, modes: Mapping[str, int]) -> None:
    _write_list(path, [f"{mode} {name}" for name, mode in modes.items()])


def _write_list(path: Path, texts: Sequence[str]) -> None:
    write_new_file(path, os.fsencode("\0".join(texts)))


def _read_list(path: Path) -> list[str]:
    return [each for each in os.fsdecode(path.read_bytes()).split("\0") if each]


def _merge(source: Path, target: Path) -> None:
    for entry in list(source.iterdir()):
        if is_dir(target / entry.name):
            _merge(entry, target / entry.name)
        else:
            _move(entry, target / entry.name)
    sync_directory(target)


def _move(source: Path, target: Path) -> None:
    """Rename a file or folder, after making any read-only folder that is involved writable."""
    for path in source.parent, source, target.parent:
        mode = path.lstat().st_mode
        if stat.S_ISDIR(mode) and not may(path, os.W_OK):
            path.chmod(stat.S_IMODE(mode) | stat.S_IWUSR)
    source.rename(target)


# -- planning --------------------------------------------------------------------------------------
#
# Decides what a swap sets aside, and finds what could stop it after the old files have left.


class SwapPlan(NamedTuple):
    names: list[str]
    """The files and folders to set aside, without the contents of those folders."""
    files: list[str]
    """All files that are set aside, including those inside folders."""
    modes: dict[str, int]
    """The permissions to give folders after the swap, by path.  The vnode's own folder is ""."""
    old_modes: dict[str, int]
    """The modes that read-only folders get back if the swap is cancelled."""


class _Listing:
    """Lists a folder's content, without following links or entering excluded folders."""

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

    def read_only_modes(self, folders: Set[str]) -> dict[str, int]:
        modes = {path: self.mode_of(path) for path in folders if _is_own(self.statuses[path])}
        return {path: mode for path, mode in modes.items() if not mode & stat.S_IWUSR}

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
    """Return what a swap would move, and change nothing.  Raises LoadRefused or FilesInUse."""
    live = _Listing(folder, selection.groups)
    new = _Listing(new_files, Patterns())
    _check_selection(live, new.tree, selection, keeps_sets)
    outgoing = selection.outgoing(live.tree, new.tree)
    names = sorted(it for it in outgoing if os.path.dirname(it) not in outgoing)
    files = sorted(outgoing & live.tree.files)
    staying = {"", *live.tree.folders} - outgoing
    arriving = new.tree.paths - staying
    receiving = {os.path.dirname(it) for it in arriving} & staying
    changed = receiving | {os.path.dirname(it) for it in names}
    modes = _final_modes(live, new, selection, staying, changed)
    _check_closed(live, files)
    for path in sorted(receiving | (modes.keys() & staying)):
        _check_changeable(live, path, new.statuses[""].st_dev)
    moved = live.tree.folders & set(names)
    return SwapPlan(names, files, modes, live.read_only_modes(changed | moved))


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


def _check_changeable(live: _Listing, path: str, device: int) -> None:
    """Raise LoadRefused if a swap could not move a file into this folder, or set its mode."""
    status = live.statuses[path]
    folder = live.folder / path
    where = shown(str(folder))
    if status.st_dev != device:
        raise LoadRefused(f"{where} is a mount point, to which no file can move; unmount it")
    gets_permission = _is_own(status) and not status.st_mode & stat.S_IWUSR
    is_fixed = _is_own(status) and _is_immutable(folder, status)
    if is_fixed or not (gets_permission or may(folder, os.W_OK)):
        raise LoadRefused(f"the worker's user may not change {where}; correct its owner or flags")


def _is_immutable(path: Path, status: os.stat_result) -> bool:
    """Return whether a file system flag, such as immutable or append-only, protects a path."""
    # ``os.access`` misses some of them.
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
    """Return the permissions that folders must get after a swap, by path."""
    modes = live.read_only_modes(changed) | new.read_only_modes(new.tree.folders - staying)
    for path in new.tree.folders & staying:
        mode = live.mode_of(path) & ~0o777 | new.mode_of(path) & 0o777
        if mode != live.mode_of(path) and selection.includes(path) and _is_own(live.statuses[path]):
            modes[path] = mode
    return modes
