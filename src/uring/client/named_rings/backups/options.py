"""Checks the backup's arguments of ``FolderStorage``, and finds them in a worker's storage."""

from __future__ import annotations

import inspect
import os
from pathlib import Path
from typing import Any, NamedTuple

from uring.client.argument_checks import check_seconds
from uring.client.errors import InvalidType, InvalidValue
from uring.client.named_rings.backups.patterns import Patterns
from uring.client.named_rings.backups.stores.location import is_bucket, locate

INTERVAL_SECONDS = 10
BUCKET_INTERVAL_SECONDS = 60
"""A bucket charges for each request."""
KEEP_SECONDS = 86_400
INTERVAL_SECONDS_MIN = 0.1
INTERVAL_SECONDS_MAX = 7 * 86_400
KEEP_SECONDS_MAX = 100 * 365 * 86_400
MEMORY_NAME = "backup.json"
"""The file in a worker's directory that records which backup it writes to."""
MIRRORS_NAME = "backup-mirrors"
"""The folder in a worker's directory where its backup keeps copies of large, busy databases."""
WRAPPED = (
    "a FolderStorage with backup= makes no backup behind a wrapper; pass it to the ring directly, "
    "or use a subclass"
)


class BackupOptions(NamedTuple):
    root: str
    location: str
    interval: float
    keep: float
    patterns: Patterns = Patterns()


def check_backup_options(
    root: str, backup: Any, interval: Any, keep: Any, patterns: Patterns
) -> BackupOptions | None:
    """Do not touch the backup's folder, because a hanging mount would keep the program down."""
    if interval is not None:
        interval = check_seconds(
            "backup_interval", interval, INTERVAL_SECONDS_MIN, INTERVAL_SECONDS_MAX
        )
    keep = check_seconds("backup_keep", keep, 0, KEEP_SECONDS_MAX)
    if backup is None:
        return None
    if not isinstance(backup, str | os.PathLike):
        raise InvalidType(f"backup must be a string, a path or None, not {type(backup).__name__}")
    location = locate(os.fsdecode(backup))
    if overlap(root, location):
        raise InvalidValue(
            f"the backup {location} and the storage's root {root} must not contain each other; put "
            "the backup on another disk"
        )
    default = BUCKET_INTERVAL_SECONDS if is_bucket(location) else INTERVAL_SECONDS
    return BackupOptions(root, location, interval or default, keep, patterns)


def overlap(one: str, other: str) -> bool:
    """Return whether one of two absolute paths contains the other."""
    return Path(one).is_relative_to(other) or Path(other).is_relative_to(one)


def backup_of(storage: object) -> BackupOptions | None:
    options = getattr(storage, "_uring_backup", None)
    return options if isinstance(options, BackupOptions) else None


def hides_backup(storage: object) -> bool:
    """Return whether ``storage`` visibly wraps one with a backup.  ``Root`` notices the others."""
    if backup_of(storage) is not None:
        return False
    parts = [getattr(storage, "dump", None), *getattr(storage, "__dict__", {}).values()]
    owners = (part.__self__ if inspect.ismethod(part) else part for part in parts)
    # The program's objects can be lazy proxies, which an ordinary lookup would start.
    found = (inspect.getattr_static(each, "_uring_backup", None) for each in owners)
    return any(isinstance(each, BackupOptions) for each in found)
