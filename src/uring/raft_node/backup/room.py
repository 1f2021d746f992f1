"""Predicts how many periodic backups a node's folder can hold."""

import shutil
from collections.abc import Collection

from uring.core.engine.metrics import BackupRoom
from uring.raft_node.backup.directory import DAYS_KEPT, NEWEST_KEPT, Archive


def measure_room(archive: Archive, members: Collection[int], estimate: int) -> BackupRoom | None:
    """Return None if the folder cannot be measured.  Blocks, and raises ArchiveError.

    ``estimate`` is the size of a backup, for a node that has not made one yet.
    """
    try:
        disk = shutil.disk_usage(archive.path)
    except OSError:
        return None
    if not disk.total:  # some network file systems have no size
        return None
    own = archive.kept()
    size = max(1, own[-1].bytes if own else estimate)
    writers = len({archive.node, *archive.writers().intersection(members)})
    space = (disk.free - archive.reserve) // writers + sum(each.bytes for each in own)
    newest, daily = (NEWEST_KEPT, DAYS_KEPT) if archive.keep is None else (archive.keep, 0)
    return BackupRoom(max(0, space // size), size, newest, daily, writers)
