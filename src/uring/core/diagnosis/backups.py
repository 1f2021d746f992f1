"""Findings about periodic backups."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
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
            if backup["problem"]:
                yield _failing(member, backup, cluster.command)


def _other_clusters(member: MemberView, backup: Mapping[str, Any]) -> Finding:
    return Finding(
        Kind.FOREIGN_BACKUPS,
        member.name,
        "its --backup-dir contains backups of an unrelated cluster",
        [
            f"cluster {each['cluster']}: the newest is {each['last']}"
            for each in backup["other_clusters"]
            if not each["replaced"]
        ],
        (
            "if this node has lost its disk and created an empty cluster, stop it, and mount the "
            "disk or restore that backup: see docs/operations/backups.md",
            f"otherwise, move those files out of the directory on {_host(member)}, and give each "
            "cluster its own --backup-dir",
        ),
    )


def _failing(member: MemberView, backup: Mapping[str, Any], command: str) -> Finding:
    last = "it has no backups"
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
