"""Notices that a running worker's root was replaced, and keeps workers from starting on the copy.

Open databases would keep acknowledging writes to the old files, which no restart finds again.
"""

from __future__ import annotations

import errno
import os
import shlex
import time
from contextlib import suppress
from pathlib import Path

from uring.client.named_rings.storage.storage import Binding
from uring.core.recipes.rings import load_command
from uring.errors import Conflict
from uring.utils.system.durable_files import sync_directory, write_new_file

MARKER_NAME = "replaced-while-open"
_MARKER = b"This folder was replaced or emptied while a ring's worker was using it.\n"
_LAST_WRITES = (
    "Do not delete the new files, because writes from the second after the swap may be only there"
)
_GONE = (errno.ENOENT, errno.ENOTDIR, errno.ESTALE)


class OpenRoot:
    """All methods block.

    :param record: The file without which the root counts as lost.
    :param alias: The root's path with its symbolic links, which a deployment may point at a release
        with a root of its own.  So only a copy of this root counts there.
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
        """This stays true if the original returns, because writes may have gone to both."""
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
        """Leave a marker if the root was replaced, and return the text of its report, or ""."""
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
    """Raise Conflict if the root has taken the place of a running worker's."""
    marker = os.path.join(root, MARKER_NAME)
    if not os.path.exists(marker):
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
    """Return the command that replaces a stopped worker's disk with its backup."""
    from uring.client.named_rings.directory import state_file  # needs a POSIX system

    aside = f"{root}.{time.strftime('%Y%m%dT%H%M%SZ', time.gmtime(when))}"
    commands = (
        load_command(ring, worker, backup),
        shlex.join(["mv", root, aside]),
        shlex.join(["mv", os.path.join(directory, state_file.NAME), aside]),
    )
    return " && ".join(commands)
