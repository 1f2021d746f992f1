"""Keeps a member from starting on a disk that is older than its backups.

Other members notice such a disk only if they have kept running
(``raft_node/members/rollback_detection.py``).  Otherwise, only the backups show that the cluster
has gone further.
"""

import os
from contextlib import suppress
from pathlib import Path

from attrs import frozen
from twisted.logger import Logger

from uring.core.diagnosis.backups import set_aside_command
from uring.raft_node.backup import hung_disk
from uring.raft_node.backup.backup_file import BackupDamaged, read_manifest
from uring.raft_node.backup.contents import OPENED_MAX, Series, successors, survey
from uring.raft_node.backup.names import name_prefix, shell_patterns
from uring.raft_node.backup.replacement import has_replaced
from uring.raft_node.store.directory import JOURNAL, DataDirectory
from uring.raft_node.store.failures import DirectoryOutdated, StoreDamaged
from uring.raft_node.store.identity import Identity
from uring.raft_node.store.journal import peek
from uring.server.options import Settings
from uring.server.recovery.data_replacement import BEHIND
from uring.server.recovery.recover import members_of
from uring.server.recovery.repair_commands import (
    STOP_SUPERVISOR,
    add_again,
    recover_command,
    restore_command,
)
from uring.utils.system.durable_files import replace_file

_log = Logger(namespace="uring.store")


def require_no_later_backup(settings: Settings, directory: DataDirectory) -> None:
    """Raise DirectoryOutdated if a backup proves that the node's log has lost writes."""
    identity = directory.identity
    if settings.backup_dir is None or not identity.cluster_id:
        return
    folder = Path(settings.backup_dir).absolute()
    path = Path(settings.data_dir).absolute()
    last = directory.log.last_index()
    is_alone = _is_only_member(directory)

    def search() -> tuple[_Later | None, int]:
        found = survey(hung_disk.responsive(folder))
        if is_alone:
            return _find_later(found, identity.cluster_id.hex(), last), len(found)
        return _find_own_later(found, identity, last), len(found)

    try:
        later, clusters = hung_disk.briefly(search)
    except OSError as problem:
        # A supervisor keeps restarting the node, and one slow answer must not undo a refusal.
        if was_refused(directory):
            ways = _keep_disk(settings) if is_alone else _ways_of_member(settings, "BACKUP")
            raise DirectoryOutdated(
                f"{path}: an earlier start has found a backup that is newer than this "
                f"data, and {folder} cannot be read now ({problem.strerror}); repair that, and "
                f"start again.  {ways}.  {STOP_SUPERVISOR}"
            ) from None
        _log.warn(
            "cannot check whether {folder} has newer backups than this node's data: {reason}; "
            "check that its disk is mounted",
            folder=str(folder),
            reason=problem.strerror,
        )
        return
    if later is None:
        with suppress(OSError):
            (directory.path / BEHIND).unlink()
        return
    with suppress(OSError):
        replace_file(directory.path / BEHIND, _position(directory) + os.fsencode(folder))
    if not is_alone:
        raise DirectoryOutdated(
            f"{path}: {later.evidence}, so this disk is an old copy, and lacks writes that the "
            "member has acknowledged.  If you still have the original directory, put it back, or "
            f"mount its disk.  {_ways_of_member(settings, later.backup)}.  {STOP_SUPERVISOR}"
        )
    # "uring restore" may refuse to choose among several clusters.
    restore = restore_command(settings, folder if clusters == 1 else later.backup)
    set_aside = set_aside_command(str(folder), shell_patterns(later.files))
    raise DirectoryOutdated(
        f"{path}: {later.evidence}, so the node would lose writes and repeat fencing "
        "tokens.  Either this disk is an old copy, or a clone uses the same --backup-dir; first "
        f'give any clone its own.  To continue with the backup, run "{restore}".  {later.doubt}'
        f"{_keep_disk(settings)}.  If this disk is the original, and has never gone back in time "
        "or been replaced by a restore, the later backups are a clone's, and moving them aside "
        f'loses nothing: run "{set_aside}".  {STOP_SUPERVISOR}'
    )


def was_refused(directory: DataDirectory) -> bool:
    """Return whether a start on exactly this log was refused.  The file outlasts a recovery."""
    try:
        return (directory.path / BEHIND).read_bytes().startswith(_position(directory))
    except OSError:
        return False


def _position(directory: DataDirectory) -> bytes:
    cluster = directory.identity.cluster_id.hex()
    last = directory.log.last_index()
    return f"The log of cluster {cluster} ends at entry {last}, before its backups.\n".encode()


def backup_beyond(folder: Path, data: Path) -> Path | None:
    """Return a backup with writes that the data directory lacks, or None if none is known.

    The directory is not opened, because that changes it, and fails if it is damaged.
    """
    try:
        instance, last = peek(data / JOURNAL)
        found = hung_disk.briefly(lambda: survey(hung_disk.responsive(folder)))
    except OSError, StoreDamaged:
        return None
    manifests = [each.manifest for each in found.values() if each.manifest]
    # A recovery keeps the instance, and the log's indexes continue.
    own = [each for each in manifests if each.instance == instance.hex()]
    if not own:
        return None
    later = _find_later(found, max(own, key=lambda each: each.succession.at).cluster, last)
    return later.backup if later else None


@frozen
class _Later:
    backup: Path
    """The one to restore."""
    evidence: str
    files: list[Path]
    """All backups that keep the node from starting."""
    doubt: str = ""
    """A sentence about another backup that may be the right one."""


def _find_later(found: dict[str, Series], cluster: str, last: int) -> _Later | None:
    own = found.get(cluster[:8])
    files = [path for index, path in own.files if index > last] if own else []
    before = own.manifest if own else None
    made = successors(found, cluster)
    replacing = [
        series
        for new, series in made
        if before is None or has_replaced(new.cluster, new.revision, new.succession, before)
    ]
    if replacing:
        backup = replacing[0].newest
        evidence = f"a restore or a recovery has replaced this cluster by that of {backup}"
        return _Later(
            backup, evidence, files + [path for each in replacing for _, path in each.files]
        )
    if own is None or not files:
        return None
    evidence = f"the log ends at entry {last}, but the backup {own.newest} has entry {own.index}"
    if not made:
        return _Later(own.newest, evidence, files)
    # This cluster has made backups since, so either of the two may be the one that is in use.
    doubt = (
        "If your programs have moved to the cluster that was restored from this one, restore "
        f"{made[0][1].newest} instead.  "
    )
    # Without this cluster's last backups, those of the other one would seem to replace it.
    others = [path for _, each in made for _, path in each.files]
    return _Later(own.newest, evidence, files + others, doubt)


def _find_own_later(found: dict[str, Series], identity: Identity, last: int) -> _Later | None:
    """Look only at backups of this very data directory, because a member may lag behind others.

    A backup has only applied entries, and those are durable, so no crash takes them from the log.
    """
    cluster = identity.cluster_id.hex()
    series = found.get(cluster[:8])
    own = [
        path
        for index, path in (series.files if series else ())
        if index > last and path.name.startswith(name_prefix(cluster, identity.node_id))
    ]
    for path in own[:OPENED_MAX]:
        with suppress(BackupDamaged, OSError):
            manifest = read_manifest(path)
            if series and manifest.instance == identity.instance_id.hex():
                evidence = (
                    f"the log ends at entry {last}, but this member's own backup {path} has entry "
                    f"{manifest.index}"
                )
                return _Later(series.newest, evidence, own)
    return None


def _ways_of_member(settings: Settings, backup: str | Path) -> str:
    return (
        "Otherwise, if a majority of the members work on their original disks, "
        f"{add_again(settings)}.  If the disks of a majority went back in time, stop all members, "
        "and continue on one only, as "
        "docs/operations/recover-cluster.md#continue-from-a-surviving-node describes: if a member "
        "still has its original disk, recover from that one.  If none has, restore the newest "
        f'backup of any member, which here is: "{restore_command(settings, backup)}".  '
        f"{_keep_disk(settings)}.  After a restore or a recovery, move the other members' data "
        "away, and add them again"
    )


def _keep_disk(settings: Settings) -> str:
    return (
        "To continue with this disk, without the later writes and under higher fencing tokens, run "
        f'"{recover_command(settings)}"'
    )


def _is_only_member(directory: DataDirectory) -> bool:
    # A founder that has lost its disk replays a log in which its previous disk was alone at first.
    identity = directory.identity
    instances = {node_id: each.instance for node_id, each in members_of(directory).items()}
    return instances == {identity.node_id: identity.instance_id}
