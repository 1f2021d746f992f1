"""Starts the backup of a ``FolderStorage`` when its worker has joined."""

from typing import TYPE_CHECKING

from attrs import frozen

from uring.client.named_rings.backup_hook import BackupHook, RunningBackup
from uring.client.ring_files.backups.shared.options import BackupOptions

if TYPE_CHECKING:
    from uring.client.named_rings.membership import Membership
    from uring.client.named_rings.resources import Resources


@frozen
class FileBackup(BackupHook):
    options: BackupOptions

    def start(self, resources: Resources, membership: Membership) -> RunningBackup:
        # A storage without a backup need not import the format and the stores.
        from uring.client.ring_files.backups.worker_process.worker_backup import WorkerBackup

        return WorkerBackup(resources, membership, self.options)
