"""Restores a backup that was made in format 1.

The backup file has the same layout as a current backup, but the records in it need converting.
"""

import os
import shutil
import struct
from collections.abc import Callable, Iterator
from pathlib import Path

from uring.raft_node.backup.backup_file import BackupDamaged, BackupReader
from uring.raft_node.format1.reader import RECORD
from uring.raft_node.format1.state import write_directory
from uring.raft_node.store.directory import JOURNAL, explained
from uring.raft_node.store.failures import StoreDamaged
from uring.raft_node.store.file_permissions import make_private
from uring.raft_node.store.identity import ID_BYTES, Identity
from uring.raft_node.store.journal import JOURNAL_BYTES
from uring.raft_node.store.records import Covered
from uring.raft_node.store.snapshots import DATABASE
from uring.utils.system.durable_files import sync_directory
from uring.utils.system.file_checks import exists

_LENGTHS = struct.Struct(">II")
PARTIAL = ".partial"


def unpack(
    backup: BackupReader,
    data_dir: Path,
    node_id: int,
    cluster_id: bytes,
    progress: Callable[[int], None],
) -> None:
    """Create a data directory from ``backup``.  The new directory has no cluster members.

    If the restore fails, no partial data is left behind.  ``progress`` is called with the size of
    each chunk.  Raises :exc:`BackupDamaged` if the backup is corrupt, or :exc:`DirectoryError` if
    the directory cannot be written.
    """
    identity = Identity(cluster_id, node_id, os.urandom(ID_BYTES), 0)
    covered = Covered(backup.manifest.index, backup.manifest.term)
    # Build the data in a temporary directory.  If ``data_dir`` exists, put the temporary directory
    # inside it, because ``data_dir`` may be a mount point, which a rename cannot replace.
    is_new = not exists(data_dir)
    partial = data_dir.with_name(f".{data_dir.name}{PARTIAL}") if is_new else data_dir / PARTIAL
    with explained(data_dir):
        data_dir.parent.mkdir(parents=True, exist_ok=True)
        shutil.rmtree(partial, ignore_errors=True)
        try:
            records = _records(backup, progress)
            write_directory(partial, identity, covered, records, (), JOURNAL_BYTES)
            if is_new:
                partial.rename(data_dir)
            else:
                make_private(data_dir, PARTIAL)
                # Move the journal last.  If a crash comes in between, the node refuses to start on
                # the incomplete directory, because the journal is missing.
                for name in (DATABASE, JOURNAL):
                    (partial / name).rename(data_dir / name)
                    sync_directory(data_dir)
        except StoreDamaged as error:
            raise BackupDamaged(f"the backup is damaged: {error}") from error
        finally:
            shutil.rmtree(partial, ignore_errors=True)
        if is_new:
            sync_directory(data_dir.parent)


def _records(
    backup: BackupReader, progress: Callable[[int], None]
) -> Iterator[tuple[bytes, bytes]]:
    """Yield the backup's replicated records, except for the old cluster's membership records."""
    for chunk in backup.chunks():
        end = 0
        while end < len(chunk):
            key_size, value_size = _LENGTHS.unpack_from(chunk, end)
            start = end + _LENGTHS.size
            key = chunk[start : start + key_size]
            end = start + key_size + value_size
            if key.startswith(RECORD):
                yield key[len(RECORD) :], chunk[start + key_size : end]
        progress(len(chunk))
