"""Findings about disks that are slow or full."""

import shlex
from statistics import median

from attrs import evolve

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
JOBS_SHARE = 0.75
"""A node refuses the additional timers of jobs once this share of its headroom is used."""
MIB = 2**20
FREE_MIN = 64 * MIB
FREE_SHARE = 0.05
FREE_ENOUGH = 2**30
"""A disk with this many free bytes is not reported, even if less than FREE_SHARE of it is free."""
UNWRITABLE = "nothing can be written to"
"""Marks a test write that has failed, unlike one that has timed out."""
_FREE_QUOTA = "delete keys, cancel timers, or restart the nodes with a higher --quota-mb"
_DRAIN = "if due timers take the space, run their workers and fix the jobs that fail"
_BLOCKED = "if a set's running jobs all wait for space, more workers do not help: raise --quota-mb"


def check_space(member: MemberView) -> Finding | None:
    """Report a member whose quota or disk is nearly used up."""
    of_quota = _check_quota(member)
    of_disk = _check_disk(member)
    if of_quota is None or of_disk is None:
        return of_quota or of_disk
    # The disk comes first, because a higher quota does not help without disk space.
    evidence = [*of_disk.evidence, of_quota.text]
    return evolve(of_disk, evidence=evidence, next=[*of_disk.next, _FREE_QUOTA])


def _check_quota(member: MemberView) -> Finding | None:
    quota = int(member.latest.get("quota", 0))
    used = int(member.latest.get("data_bytes", -1))
    if faults := _quota_faults(member):
        work, advice = _state_of_headroom(float(member.latest.get("headroom_used", 1)))
        usage = f"it has {used / MIB:.0f} MiB, and accepts new data again below 90 % of the quota"
        evidence = [*faults, work, usage]
        return Finding(Kind.DISK_FULL, member.name, "its quota is used up", evidence, advice)
    if not quota or used < QUOTA_SHARE * quota:
        return None
    evidence = [
        f"{used / MIB:.0f} MiB of {quota / MIB:.0f} MiB; then new data is rejected",
        "deleted keys can count for up to two more minutes",
    ]
    text = f"{100 * used // quota} % of its quota is used"
    return Finding(Kind.DISK_FULL, member.name, text, evidence, [_FREE_QUOTA, _DRAIN])


def _state_of_headroom(used: float) -> tuple[str, list[str]]:
    """Return what still works above the quota, and the advice."""
    if used < JOBS_SHARE:
        return "locks and existing jobs continue", [_FREE_QUOTA, _DRAIN]
    if used < 1:
        work = "the headroom is used up: jobs wait to add more timers, and can occupy all workers"
        return work, [_FREE_QUOTA, _DRAIN, _BLOCKED]
    return "locks and jobs stop, too", [_FREE_QUOTA]


def _quota_faults(member: MemberView) -> list[str]:
    return [each for each in member.latest.get("faults") or () if "--quota-mb" in each]


def _check_disk(member: MemberView) -> Finding | None:
    if not _is_full(member):
        return None
    finding = disk_full(
        member.name, *disk_space(member), str(member.latest.get("data_dir") or "DIR")
    )
    if not _is_below_reserve(member):
        return finding
    work = "it rejects new data, locks and jobs until 10 % more than the reserve is free"
    return evolve(finding, evidence=[*finding.evidence, work])


def check_writes(member: MemberView) -> Finding | None:
    """Report a member that cannot create files.  It keeps working until it needs a new one."""
    error = member.answer.write_error if member.answer else ""
    if UNWRITABLE not in error or _is_full(member):
        return None
    place = shlex.quote(member.location[1] or "DIR")
    return Finding(
        Kind.DIRECTORY,
        member.name,
        "it cannot create files in its data directory, so it stops as soon as it needs one",
        [error],
        (
            f"ls -ld {place}; findmnt -T {place}  # on its machine: check the owner and the mount",
            f"chmod -R u+rwX {place}  # if the owner lacks the permission to write",
        ),
    )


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
    if answer and answer.write_error and not (_is_full(member) or check_writes(member)):
        evidence.append(answer.write_error)
    return evidence


def disk_space(member: MemberView) -> tuple[int, int, int]:
    """Return the free, total and reserved bytes of a member's disk; negative if unknown."""
    entry = member.latest
    free = int(entry.get("disk_free", -1))
    total = int(entry.get("disk_total", -1))
    return free, total, int(entry.get("disk_reserve", 0))


def _is_full(member: MemberView) -> bool:
    return _is_below_reserve(member) or is_nearly_full(*disk_space(member))


def _is_below_reserve(member: MemberView) -> bool:
    return "space" in (member.latest.get("fault_codes") or ()) and not _quota_faults(member)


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
