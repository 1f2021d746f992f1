"""Findings about periodic backups."""

import shlex
from collections.abc import Iterable, Iterator, Mapping
from datetime import UTC, datetime
from typing import Any

from uring.core.diagnosis.cluster_view import ClusterView, MemberView
from uring.core.diagnosis.findings import Finding, Kind


def check_backups(view: ClusterView) -> Iterator[Finding]:
    """Yield findings about the backups of each running member that has a --backup-dir."""
    for cluster in view.named:
        for member in cluster.members.values():
            backup = member.latest.get("backup")
            if not backup or not member.is_alive:
                continue
            if not all(each["replaced"] for each in backup["other_clusters"]):
                yield _other_clusters(member, backup)
            if copy := backup.get("other_copy"):
                yield _other_copy(member, copy, is_alone=len(cluster.members) == 1)
            if problem := backup.get("note_problem"):
                yield _unusable_note(member, problem)
            # A node that has stopped serving has a finding of its own.
            if backup["problem"] and "diverged" not in (member.latest.get("fault_codes") or ()):
                yield _failing(member, backup, cluster.command)


def missing_backup_notices(view: ClusterView) -> Iterator[Finding]:
    """Yield a notice for each cluster whose members are all known to make no backups."""
    for cluster in view.named:
        is_etcd = any(each.status.get("engine") for each in cluster.results)
        members = cluster.members.values()
        if is_etcd or any(each.latest.get("backup") or not each.is_alive for each in members):
            continue
        yield Finding(
            Kind.NOTICE,
            f"cluster {cluster.id[:8]}",
            "it makes no backups, so lost disks or a mistake can destroy its keys, jobs and rings",
            next=[
                'set --backup-dir, or URING_BACKUP_DIR for "uring up" itself, to an existing '
                "folder on another disk, and restart: see docs/operations/backups.md"
            ],
        )


def set_aside_command(directory: str, patterns: Iterable[str], name: str = "set-aside") -> str:
    """Return the command that hides the backups that match the shell's ``patterns``."""
    folder = shlex.quote(directory)
    files = " ".join(f"{folder}/{each}" for each in patterns)
    return f"mkdir -p {folder}/{name} && mv {files} {folder}/{name}"


def _other_clusters(member: MemberView, backup: Mapping[str, Any]) -> Finding:
    others = [each for each in backup["other_clusters"] if not each["replaced"]]
    patterns = (f"uring-{each['cluster']}-*.backup" for each in others)
    set_aside = set_aside_command(backup.get("directory") or "BACKUP_DIR", patterns)
    return Finding(
        Kind.FOREIGN_BACKUPS,
        member.name,
        "its --backup-dir contains backups of an unrelated cluster",
        [f"cluster {each['cluster']}: the newest is {each['last']}" for each in others],
        (
            "if this node has lost its disk and created an empty cluster, stop it, and restore "
            "that backup: see docs/operations/recover-cluster.md#restore-a-cluster-backup.  Or "
            "mount the disk, and before the next start, raise its fencing tokens above the empty "
            "cluster's with uring recover",
            "if another cluster uses this directory, or the wrong disk is mounted there, give each "
            "cluster its own --backup-dir",
            f"{set_aside}  # on {_host(member)}, unless you need to restore them",
        ),
    )


def _other_copy(member: MemberView, copy: Mapping[str, Any], is_alone: bool) -> Finding:
    set_aside = set_aside_command(copy["directory"], [f"{copy['prefix']}*.backup"])
    data_dir = shlex.quote(member.location[1] or "DIR")
    recover = (
        "if this node's disk went back in time, its fencing tokens are too low: stop it, and "
        f"restore that backup, or keep this disk with: uring recover --id {member.id} --data-dir "
        f"{data_dir} --yes"
    )
    recover_all = (
        "if the disks of all members went back in time, writes are missing and fencing tokens are "
        "too low, which the next command would only hide: stop all members, and restore that "
        "backup (docs/operations/recover-cluster.md#restore-a-cluster-backup), or keep these "
        "disks' data under higher tokens "
        "(docs/operations/recover-cluster.md#continue-from-a-surviving-node)"
    )
    return Finding(
        Kind.COPIED_NODE,
        member.name,
        "a clone or a snapshot of this node has written to its --backup-dir, so a restore could "
        "load the wrong data",
        [
            f"this node did not write {copy['count']} of the backups under its name, and keeps "
            f"them; the newest is {copy['last']}",
            "uring cannot tell which copy is the original",
        ],
        (
            "if a clone is running, stop it, or give it its own --backup-dir",
            recover if is_alone else recover_all,
            f"{set_aside}  # on {_host(member)}; the node then makes a new backup",
        ),
    )


def _unusable_note(member: MemberView, problem: str) -> Finding:
    return Finding(
        Kind.NOTICE,
        f"backups of {member.name}",
        f"{problem}; backups continue, but the node may take a clone's backups for its own",
        next=[
            f"check the data directory on {_host(member)}; the next backup writes the file again"
        ],
    )


def _failing(member: MemberView, backup: Mapping[str, Any], command: str) -> Finding:
    last = "since its start, it has neither made a backup nor been able to find an earlier one"
    if backup["last"]:
        taken = datetime.fromtimestamp(backup["last_taken"], UTC)
        last = f"its last backup is from {taken:%F %T} UTC: {backup['last']}"
    return Finding(
        Kind.FAILING_BACKUPS,
        member.name,
        backup["problem"],
        [last],
        (
            f"{command} backup FILE  # make a manual backup in the meantime",
            f"check the --backup-dir on {_host(member)}; the node retries automatically",
        ),
    )


def _host(member: MemberView) -> str:
    return member.location[0] or "its machine"
