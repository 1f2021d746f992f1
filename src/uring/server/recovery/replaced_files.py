"""Notices that a running node's files were replaced, and keeps it from starting on the new ones.

A deployment can swap the folder that contains the data directory, or overwrite it with rsync or
tar.  The node would keep writing to the files that it has open, which no restart finds again.
"""

import errno
import os
import shlex
from contextlib import suppress
from pathlib import Path

from attrs import define, field

from uring.raft_node.store.directory import JOURNAL, DataDirectory, has_data
from uring.raft_node.store.failures import DirectoryOutdated, StoreFailed
from uring.raft_node.store.journal import PAGE
from uring.server.options import Settings
from uring.server.recovery.data_replacement import MARKER
from uring.server.recovery.later_backups import backup_beyond
from uring.server.recovery.repair_commands import (
    STOP_SUPERVISOR,
    add_again,
    recover_command,
    restore_command,
)
from uring.utils.system.durable_files import sync_directory, write_new_file
from uring.utils.system.file_checks import exists

CHECK_SECONDS = 1.0
_ONLY_MEMBER = b"The files of a cluster's only member were replaced while it was running.\n"
_ANY_MEMBER = b"A node's files were replaced while it was running.\n"


@define(eq=False)
class FileWatch:
    directory: DataDirectory
    alias: Path
    """Another path of the directory, which the next start may use.

    A deployment may point its links at a release without a node, or with one of its own.  So only a
    copy of this node's files counts there.
    """
    backup_dir: str | None = None
    _has_noticed: bool = field(default=False, init=False)

    def check(self) -> str | None:
        """Return why the node must stop, the first time that its files turn out to be replaced."""
        if self._has_noticed or (path := self._replaced_path()) is None:
            return None
        self._has_noticed = True
        reason = f"{path}: the node's files were replaced, moved or deleted while it was running"
        # LevelDB creates and deletes files by name, so a last flush would damage the new ones.
        self.directory.state.health.fail(StoreFailed(reason))
        try:
            members = set(self.directory.state.member_addresses)
            mark(path, self.backup_dir, is_alone=members == {self.directory.identity.node_id})
        except OSError as problem:
            return (
                f"{reason}, and {MARKER} cannot be written there ({problem.strerror}).  Before you "
                "start the node again, check that its disk is mounted and has the original files, "
                'because a copy may lack recent writes; see "When a node\'s files were replaced" '
                "in docs/operations/recover-cluster.md"
            )
        return (
            f"{reason}, so recent writes may be missing from what is there now.  Check that its "
            "disk is mounted.  The next start says how to continue"
        )

    def _replaced_path(self) -> Path | None:
        file = self.directory.log.journal.file
        database = self.directory.state.database
        try:
            # rsync can skip the journal, whose size never changes, and replace the other files.
            if not file.is_at(self.directory.path / JOURNAL) or database.is_displaced():
                return self.directory.path
        except OSError as problem:
            if problem.errno in (errno.ENOENT, errno.ESTALE):
                return self.directory.path
        with suppress(OSError):
            if not file.is_at(self.alias / JOURNAL):
                with (self.alias / JOURNAL).open("rb") as other:
                    if other.read(PAGE) == file.read(0, PAGE):
                        return self.alias
        return None


def mark(path: Path, backup_dir: str | Path | None, is_alone: bool) -> None:
    """Keep nodes from starting in ``path``.  Raises OSError."""
    content = (_ONLY_MEMBER if is_alone else _ANY_MEMBER) + os.fsencode(backup_dir or "")
    # A missing folder is not created, or "mv" would put the original inside it.
    with suppress(FileExistsError):
        write_new_file(path / MARKER, content)
    sync_directory(path)


def require_original(settings: Settings) -> None:
    """Raise DirectoryOutdated if the data directory has taken the place of a running node's."""
    path = Path(settings.data_dir).absolute()
    if not exists(path / MARKER):
        return
    raise DirectoryOutdated(
        f"{path}: the node's files were replaced or deleted while it was running, so writes that "
        "it has acknowledged may be missing here.  If you still have the original directory, put "
        f"it back, or mount its disk.  {_ways_out(settings, path)}.  {STOP_SUPERVISOR}"
    )


def _ways_out(settings: Settings, path: Path) -> str:
    is_alone = False
    with suppress(OSError):
        is_alone = (path / MARKER).read_bytes().startswith(_ONLY_MEMBER)
    alone = _ways_out_alone(settings, path)
    if is_alone:
        return f"Otherwise, {alone}"
    return (
        f"Otherwise, if a majority of the members work, {add_again(settings)}.  If the majority is "
        "lost, read docs/operations/recover-cluster.md#continue-from-a-surviving-node, and on one "
        f"node only, {alone}"
    )


def _ways_out_alone(settings: Settings, path: Path) -> str:
    restore = restore_command(settings)
    if not has_data(path):
        return (
            f'restore a backup: run "{restore}".  To start empty, run "rm '
            f'{shlex.quote(str(path / MARKER))}"'
        )
    keep = (
        f'continue with these files under higher fencing tokens: run "{recover_command(settings)}"'
    )
    if settings.backup_dir and (later := backup_beyond(Path(settings.backup_dir), path)):
        return (
            "restore the backup that has later writes than these files: run "
            f'"{restore_command(settings, later)}".  Or give up those writes, and {keep}'
        )
    return (
        f"{keep}.  If they are damaged, or older than your last backup, restore that instead: run "
        f'"{restore}"'
    )
