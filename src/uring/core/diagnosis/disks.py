"""Findings about disks that are slow or full."""

from __future__ import annotations

import shlex
from statistics import median

from uring.core.diagnosis.cluster_view import (
    Cluster,
    MemberView,
)
from uring.core.diagnosis.findings import (
    Finding,
    Kind,
)

SLOW_MS = 25.0
"""A disk is reported as slow if the median latency of synced writes reaches this value.

Such a disk slows down the whole cluster.
"""
SLOW_MEAN_MS = 100.0
"""A disk is also reported as slow if its recent Raft log writes took this long on average.

This applies even if the test writes were fast.
"""
QUOTA_SHARE = 0.8
"""A member is reported once its data takes this share of its quota."""
MIB = 2**20
FREE_MIN = 64 * MIB
FREE_SHARE = 0.05
FREE_ENOUGH = 2**30
"""A disk with this many free bytes is not reported, even if less than FREE_SHARE of it is free."""


def check_space(member: MemberView) -> Finding | None:
    """Report a member whose quota or disk is nearly used up."""
    advice = ["delete keys or timers, or restart the nodes with a higher --quota-mb"]
    if exceeded := [each for each in member.latest.get("faults") or () if "--quota-mb" in each]:
        has_headroom = member.latest.get("headroom_used", 1) < 1
        work = "locks and existing jobs continue" if has_headroom else "locks and jobs stop, too"
        return Finding(
            Kind.DISK_FULL, member.name, "its quota is used up", [*exceeded, work], advice
        )
    if _is_full(member):
        free, total, reserve = _space(member)
        data_dir = str(member.latest.get("data_dir") or "DIR")
        return disk_full(member.name, free, total, reserve, data_dir)
    quota = int(member.latest.get("quota", 0))
    used = int(member.latest.get("data_bytes", -1))
    if quota and used >= QUOTA_SHARE * quota:
        evidence = f"{used / MIB:.0f} MiB of {quota / MIB:.0f} MiB; then new data is rejected"
        text = f"{100 * used // quota} % of its quota is used"
        return Finding(Kind.DISK_FULL, member.name, text, [evidence], advice)
    return None


def check_speed(cluster: Cluster, member: MemberView) -> Finding | None:
    evidence = _slowness(member)
    if not evidence:
        return None
    advice = [f"iostat -x 1  # on the machine of {member.name}"]
    successors = [
        each.id
        for each in cluster.voters
        if each.is_alive and not cluster.entries_behind(each) and not _slowness(each)
    ]
    if cluster.leader is member and successors:
        advice.insert(0, f"{cluster.command} members transfer {successors[0]}  # it is the leader")
    return Finding(Kind.SLOW_DISK, member.name, "its disk is slow", evidence, advice)


def _slowness(member: MemberView) -> list[str]:
    """Return the evidence that a member's disk is slow, or an empty list if it is not."""
    entry = member.latest
    answer = member.answer
    evidence = []
    writes_ms = answer.writes_ms if answer is not None else ()
    if writes_ms and median(writes_ms) >= SLOW_MS:
        shown = ", ".join(f"{each:.0f}" for each in writes_ms)
        evidence.append(f"small synced writes take {shown} ms")
    mean = float(entry.get("log_write_mean_ms", 0))
    count = int(entry.get("log_writes", 0))
    if mean >= (SLOW_MEAN_MS if writes_ms else SLOW_MS):
        evidence.append(f"its last {count} log writes took {mean:.0f} ms on average")
    if "disk" in (entry.get("fault_codes") or ()):
        evidence += map(str, entry.get("faults", ()))
    if answer is not None and answer.write_error and not _is_full(member):
        evidence.append(answer.write_error)
    return evidence


def _space(member: MemberView) -> tuple[int, int, int]:
    """Return the free, total and reserved bytes of a member's disk; negative if unknown."""
    entry = member.latest
    free = int(entry.get("disk_free", -1))
    total = int(entry.get("disk_total", -1))
    return free, total, int(entry.get("disk_reserve", 0))


def _is_full(member: MemberView) -> bool:
    return "space" in (member.latest.get("fault_codes") or ()) or is_nearly_full(*_space(member))


def is_nearly_full(free: int, total: int, reserve: int) -> bool:
    """Return whether a disk will need more space soon."""
    share = min(FREE_ENOUGH, FREE_SHARE * total) if total > 0 else 0
    return 0 <= free < max(FREE_MIN, 2 * reserve, share)


def disk_full(subject: str, free: int, total: int, reserve: int, data_dir: str) -> Finding:
    """Return a finding that the disk that holds ``data_dir`` is nearly full."""
    evidence = f"{free / MIB:.0f} MiB of {total / MIB:.0f} MiB are free"
    if reserve:
        evidence += f"; below {reserve / MIB:.0f} MiB new data is rejected (--disk-reserve-mb)"
    return Finding(
        Kind.DISK_FULL,
        subject,
        f"only {free / MIB:.0f} MiB are free on its data disk",
        [evidence],
        (
            f"df -h {shlex.quote(data_dir)}",
            "add space, or remove files that belong to other programs",
        ),
    )
