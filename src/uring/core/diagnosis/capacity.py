"""Findings about a store that has outgrown a member's disk, backup folder or memory."""

import math
import shlex
from collections.abc import Iterator, Mapping
from typing import Any

from uring.core.diagnosis.cluster_view import Cluster, ClusterView, MemberView
from uring.core.diagnosis.disks import MIB, disk_space, is_nearly_full
from uring.core.diagnosis.findings import Finding, Kind

SLOW_READ_MS = 0.3
"""Reads that take this long on average come from the disk.  From memory, they take a tenth."""
READS_MIN = 100
"""The mean of fewer reads says little, and they delay nobody much."""


def snapshot_text(progress: Mapping[str, Any]) -> str:
    """Describe the ``snapshot`` of a member's entry in GET /cluster."""
    sent, total, left = progress["sent_bytes"], progress["total_bytes"], progress["seconds_left"]
    text = f"{min(99, 100 * sent // max(1, total))} % of about {_size(total)}"
    if left is None:
        return text
    time = f"{math.ceil(left)} s" if left < 90 else f"{left / 60:.0f} min"
    return f"{text}, {time} left"


def check_snapshot_room(cluster: Cluster, member: MemberView) -> Finding | None:
    """Report a member that would refuse a snapshot, which it must store beside its own data."""
    free, total, reserve = disk_space(member)
    if free < 0 or len(cluster.members) == 1:
        return None
    if progress := member.snapshot:
        size = progress["total_bytes"] - progress["sent_bytes"]
    elif is_nearly_full(free, total, reserve):  # that has a finding of its own
        return None
    else:
        # A member that lags behind has less data than it would get.  0.20.0 has no estimate.
        sender = (cluster.leader or member).latest
        size = int(sender.get("snapshot_bytes", -1))
        size = int(sender.get("data_bytes", 0)) if size < 0 else size
    kept_free = reserve // 2
    if size + kept_free <= free:
        return None
    host, data_dir = member.location
    return Finding(
        Kind.SNAPSHOT_ROOM,
        member.name,
        "its disk cannot hold the snapshot that it is receiving"
        if progress
        else "its disk cannot hold a snapshot, so it could not catch up after a long outage",
        [f"about {_size(size + kept_free)} are needed, and {_size(free)} are free"],
        (
            f"df -h {shlex.quote(data_dir or 'DIR')}  # on {host or 'its machine'}",
            "enlarge that disk, or remove other programs' files; the node needs no restart",
        ),
    )


def check_backup_room(member: MemberView) -> Finding | None:
    """Report a member whose periodic backups will fail before it has deleted the first one."""
    room = _backup_room(member)
    if not room or room["fits"] > room["newest"]:
        return None
    text = f"its --backup-dir cannot hold the {room['newest']} backups that it is to keep"
    return _lack_of_backup_room(Kind.BACKUP_ROOM, member, text)


def daily_backup_notices(view: ClusterView) -> Iterator[Finding]:
    """Yield a notice for each member that will delete daily backups to make room for new ones."""
    for cluster in view.named:
        for member in cluster.members.values():
            room = _backup_room(member)
            if room and room["newest"] < room["fits"] <= room["newest"] + room["daily"]:
                kept = room["fits"] - room["newest"] - 1
                text = f"its --backup-dir can hold only {kept} of its {room['daily']} daily backups"
                yield _lack_of_backup_room(Kind.NOTICE, member, text)


def _backup_room(member: MemberView) -> Mapping[str, int]:
    return (member.is_alive and (member.latest.get("backup") or {}).get("room")) or {}


def _lack_of_backup_room(kind: Kind, member: MemberView, text: str) -> Finding:
    room = _backup_room(member)
    folder = shlex.quote(member.latest["backup"].get("directory") or "BACKUP_DIR")
    keep = room["fits"] - 1
    fewer = f"or restart the node with --backup-keep {keep}, which deletes all older backups"
    return Finding(
        kind,
        member.name,
        text,
        (
            f"there is room for {room['fits']} of about {_size(room['bytes_each'])} each, "
            "including the one that is being written",
            f"{room['writers']} members share the folder" if room["writers"] > 1 else "",
        ),
        (
            f"df -h {folder}  # on {member.location[0] or 'its machine'}",
            "enlarge that disk, or remove other programs' files",
            fewer if 0 < keep < room["newest"] else "",
        ),
    )


def check_memory(member: MemberView) -> Finding | None:
    """Report a member whose reads are slow, if its store cannot be in the page cache."""
    entry = member.latest
    cache, store = int(entry.get("page_cache_bytes", -1)), int(entry.get("data_bytes", -1))
    reads, mean = int(entry.get("store_reads", 0)), float(entry.get("store_read_mean_ms", 0))
    if not 0 <= cache < store or reads < READS_MIN or mean < SLOW_READ_MS:
        return None
    limit = int(entry.get("memory_limit", 0))
    advice = f"give {member.location[0] or 'its machine'} more memory, or stop other programs there"
    if limit:
        advice = (
            "raise its memory limit: MemoryMax and MemoryHigh under systemd, --memory in Docker, "
            "or resources.limits.memory in Kubernetes"
        )
    return Finding(
        Kind.SLOW_READS,
        member.name,
        "its store exceeds the page cache, and its reads have become slow",
        (
            f"the store has {_size(store)}, which is {_size(store - cache)} more than the cache",
            f"its cgroup is limited to {_size(limit)}, including the cache" if limit else "",
            f"its last {reads} reads took {mean:.2f} ms on average, and delayed all other requests",
        ),
        (advice, "or move its data directory to a faster disk, or delete keys"),
    )


def _size(size: int) -> str:
    return f"{size / MIB:.0f} MiB" if size < 1024 * MIB else f"{size / MIB / 1024:.1f} GiB"
