"""Notices that a backup folder's disk is not mounted, although its mount point takes backups.

While the folder is on another file system than the data, a file in the data directory names the
latest backup there.  A folder that has always shared the data's file system is never reported.
"""

import os
import shlex
from contextlib import suppress
from pathlib import Path

from uring.utils.system.durable_files import replace_file
from uring.utils.system.file_checks import exists

RECORD = "backup-disk"


def check_disk(data_dir: Path, folder: Path, latest: str | None) -> str | None:
    """Record the ``latest`` backup's name, or return why the folder is on the wrong disk.

    Blocks.  It hides I/O errors, because the backup itself and its note report the same ones.
    """
    record = data_dir / RECORD
    with suppress(OSError):
        if folder.stat().st_dev != data_dir.stat().st_dev:
            if latest is not None:
                replace_file(record, os.fsencode(folder / latest))
            return None
        recorded = Path(os.fsdecode(record.read_bytes()))
        if recorded.parent == folder and not exists(recorded):
            return (
                f"the earlier backups in {folder} have vanished, and new ones go to the data's own "
                "file system, where they would be lost with it; mount the backups' disk.  If that "
                f"is gone for good, run: rm {shlex.quote(str(record))}"
            )
        record.unlink()  # the operator has moved the backups, or chosen another folder
    return None
