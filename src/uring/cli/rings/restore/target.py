"""Hides restored files until all of them are verified and durable."""

import os
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from uring.client.named_rings.errors import BackupError, shown
from uring.client.ring_files.folders.files import remove_folder
from uring.client.ring_files.folders.root import (
    MARKER_NAME,
    RECORD_NAME,
    RESTORED_NAME,
    RESTORING_NAME,
    forget_sequences,
    is_sequence_name,
)
from uring.utils.system.durable_files import create_directory, sync_directory
from uring.utils.system.file_checks import exists, is_dir, is_file
from uring.utils.system.file_locks import try_lock

_IGNORED = {RECORD_NAME, RESTORED_NAME, RESTORING_NAME, MARKER_NAME, "lost+found"}
"""Even a worker that was refused leaves its record in the root."""


class BadTarget(BackupError):
    pass


@contextmanager
def filling(target: Path) -> Iterator[str]:
    """Yield a folder whose content appears in ``target`` if the block succeeds.

    A new target appears by one rename.  An existing one may be a mount point, so the files wait
    inside it, and a worker refuses it until they have all moved.
    """
    is_present = exists(target, follow_symlinks=False)
    if is_present:
        _check_empty(target)
    staged = (
        target / RESTORING_NAME
        if is_present
        else target.with_name(f".{target.name}{RESTORING_NAME}")
    )
    with _creating_parents(target), _locked(staged):
        try:
            for leftover in staged.iterdir():
                if is_file(leftover):
                    leftover.unlink()
                else:
                    remove_folder(str(leftover))
            yield str(staged)
            sync_directory(str(staged))
            if is_present:
                _check_empty(target)
                forget_sequences(str(target))
            else:
                staged.rename(target)
        except BaseException:
            remove_folder(str(staged))
            raise
        if is_present:
            (target / MARKER_NAME).unlink(missing_ok=True)
            _move_content(staged, target)
        sync_directory(str(staged.parent))


def _check_empty(target: Path) -> None:
    if not (is_dir(target) and all(map(_is_ignored, os.listdir(target)))):
        raise BadTarget(
            f"{shown(str(target))} is not an empty folder; move it aside, or name a new one"
        )


def _is_ignored(name: str) -> bool:
    return name in _IGNORED or is_sequence_name(name)


def _move_content(staged: Path, target: Path) -> None:
    for folder in list(staged.iterdir()):
        folder.rename(target / folder.name)
    sync_directory(str(target))
    staged.rmdir()


@contextmanager
def _creating_parents(target: Path) -> Iterator[None]:
    missing = [each for each in target.parents if not exists(each)]
    try:
        # If root restores, the worker's user must be able to reach the target after a chown.
        create_directory(str(target.parent), 0o711)
        yield
    except BaseException:
        for each in missing:
            with suppress(OSError):
                each.rmdir()
        raise


@contextmanager
def _locked(staged: Path) -> Iterator[None]:
    """Create the folder, or take over the one that a killed restore has left."""
    staged.mkdir(0o700, exist_ok=True)
    with ExitStack() as stack:
        descriptor = os.open(staged, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
        stack.callback(os.close, descriptor)
        if not try_lock(descriptor):
            raise BadTarget("another restore is writing to that target; wait for it")
        if os.fstat(descriptor).st_mode & 0o077:  # a folder that was taken over
            os.fchmod(descriptor, 0o700)
        yield
