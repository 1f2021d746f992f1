"""Findings about the members of a cluster: no quorum, or problems of single members."""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from statistics import median

from uring.diagnosis.cluster_view import (
    NEVER,
    Cluster,
    ClusterView,
    MemberView,
    Outcome,
    ProbeResult,
    plain,
)
from uring.diagnosis.findings import (
    Finding,
    Kind,
    bring_back,
    check_connection,
    curl,
    data_exposed,
    last_resort,
)

SLOW_MS = 25.0
"""A median of synced writes above this makes a whole cluster slow."""
SLOW_MEAN_MS = 100.0
"""Limit for the mean of the last minutes if the disk is fast at the moment."""
MIB = 2**20
FREE_MIN = 64 * MIB
FREE_SHARE = 0.05
FREE_ENOUGH = 2**30
"""Enough free bytes on a disk of any size."""
BEHIND_MAX = 10_000
"""Entries.  A member that is further behind will not serve its clients well soon."""


def check_quorum(cluster: Cluster, wiped: set[int]) -> Finding | None:
    """Return why the cluster cannot serve requests; ``wiped`` are members without their data."""
    if not cluster.voters or cluster.serves:
        return None
    voters, connected = cluster.voters, cluster.connected_voters()
    errors = sorted({result.read_error for result in cluster.results if result.read_error})
    if cluster.has_quorum:
        return Finding(
            Kind.NO_LEADER,
            cluster.name,
            f"{len(connected)} of {len(voters)} voters are connected, but none can serve requests",
            errors,
            ("uring doctor  # again: an election takes a second or two", "uring status"),
        )
    missing = [member for member in voters if member not in connected]
    text = (
        f"{cluster.quorum} of {len(voters)} voters must run and reach each other, "
        f"{len(connected)} {'does' if len(connected) == 1 else 'do'}: nothing can be written"
    )
    advice = [bring_back(cluster, each) for each in missing if each.id not in wiped]
    unknown = [  # these may run where we cannot reach them
        each
        for each in missing
        if each.id not in wiped
        and not (each.stopped or each.is_alive or each.is_gone or each.outcome == Outcome.FOREIGN)
    ]
    if len(unknown) >= cluster.quorum:
        text += f" through node {cluster.contact.id}; the others may continue without it"
        others = ",".join(cluster.contact.scheme + member.address for member in unknown)
        question = "from another machine: do they have a leader?"
        advice.insert(0, f"uring -e {others} doctor  # {question}")
    reasons = [
        f"{each.name}: " + ("it has lost its disk" if each.id in wiped else _why_missing(each))
        for each in missing
    ]
    advice = list(dict.fromkeys([*advice, last_resort(cluster)]))
    return Finding(Kind.NO_QUORUM, cluster.name, text, [*reasons, *errors], advice)


def _why_missing(member: MemberView) -> str:
    """Return why the other members do not reach ``member``."""
    if member.answer is not None:
        return "it is running, but the others cannot reach it"
    if member.stopped is not None:
        return member.stopped.name
    if member.probe is not None and not member.probe.answered:
        return member.probe.detail
    return f"not heard of for {member.age:.0f} s" if member.age < NEVER else "not heard of"


def check_member(
    view: ClusterView, cluster: Cluster, member: MemberView
) -> Iterator[Finding | None]:
    """Yield the findings about one member."""
    if member.is_alive:
        yield _behind(view, cluster, member) or _isolated(cluster, member)
        yield _slow_disk(cluster, member)
        if member.latest.get("data_exposed"):
            host, data_dir = member.location
            yield data_exposed(member.name, data_dir, host)
    else:
        yield _down(cluster, member)
    if exceeded := [each for each in member.latest.get("faults") or () if "--quota-mb" in each]:
        advice = ["delete keys, or restart the nodes with a higher --quota-mb"]
        yield Finding(Kind.DISK_FULL, member.name, "its quota is used up", exceeded, advice)
    elif _is_full(member):
        free, total, reserve = _space(member)
        data_dir = str(member.latest.get("data_dir") or "DIR")
        yield disk_full(member.name, free, total, reserve, data_dir)


def _down(cluster: Cluster, member: MemberView) -> Finding | None:
    if member.outcome == Outcome.FOREIGN:
        return None  # this is a "port taken"
    behind = _entries_behind(cluster, member)
    evidence = [
        f"{member.address}: {_why_missing(member)}",
        f"the others last heard from it {member.age:.0f} s ago" if member.age < NEVER else "",
        _positions(cluster, member) if behind else "",
    ]
    kind, text = Kind.MEMBER_DOWN, "it does not run" if member.is_gone else "it does not answer"
    if behind and not member.is_gone:
        kind, text = Kind.LAGGING, f"it is {behind} entries behind, and does not answer"
    elif member.is_voter and not cluster.has_quorum:
        return None  # this is part of "no quorum"
    return Finding(kind, member.name, text, evidence, [bring_back(cluster, member)])


def _behind(view: ClusterView, cluster: Cluster, member: MemberView) -> Finding | None:
    """Compare with the commit index of a moment ago, because a busy cluster is always ahead."""
    behind = _entries_behind(cluster, member)
    before = view.earlier.cluster(cluster.id) if view.earlier is not None else None
    is_late = before is not None and member.applied < before.commit
    if not behind or not (is_late or behind > BEHIND_MAX):
        return None
    evidence = [_positions(cluster, member)]
    advice = curl(cluster.contact, member.address, "readyz?verbose")
    if _is_isolated(cluster, member):
        evidence += ["it is running, but the others cannot reach it", *_peer_problems(member)]
        advice = check_connection(cluster, member)
    if before is not None and member.id in before.members:
        moved = member.applied - before.members[member.id].applied
        evidence.append(f"{moved} entries were applied during this check")
    text = f"it is {behind} entries behind"
    return Finding(Kind.LAGGING, member.name, text, evidence, (advice, "uring doctor"))


def _isolated(cluster: Cluster, member: MemberView) -> Finding | None:
    """Report members that will be behind after the next write."""
    if not cluster.has_quorum or not _is_isolated(cluster, member):
        return None
    text, advice = (
        "it is running, but the others cannot reach it",
        check_connection(cluster, member),
    )
    return Finding(Kind.MEMBER_DOWN, member.name, text, _peer_problems(member), [advice])


def _is_isolated(cluster: Cluster, member: MemberView) -> bool:
    """Tell whether no other member is connected to one that answers us."""
    connected = {each.id for each in cluster.connected_voters()}
    reports = [report for report in member.reports if report.by.id in connected]
    return (
        member.id not in connected
        and bool(reports)
        and not any(report.entry.get("connected") for report in reports)
    )


def _peer_problems(member: MemberView) -> list[str]:
    return [f"it reports {each}" for each in (member.answer.problems if member.answer else ())]


def _entries_behind(cluster: Cluster, member: MemberView) -> int:
    """Return by how many entries a member is behind; 0 if unknown."""
    known = member.known_index
    return max(0, cluster.commit - known) if known else 0


def _positions(cluster: Cluster, member: MemberView) -> str:
    return f"it is at log index {member.known_index}; the cluster is at {cluster.commit}"


def _slow_disk(cluster: Cluster, member: MemberView) -> Finding | None:
    evidence = _slowness(member)
    if not evidence:
        return None
    advice = [f"iostat -x 1  # on the machine of {member.name}"]
    successors = [
        each.id
        for each in cluster.voters
        if each.is_alive and not _entries_behind(cluster, each) and not _slowness(each)
    ]
    if cluster.leader is member and successors:
        advice.insert(0, f"{cluster.command} members transfer {successors[0]}  # it is the leader")
    return Finding(Kind.SLOW_DISK, member.name, "its disk is slow", evidence, advice)


def _slowness(member: MemberView) -> list[str]:
    """Return the evidence that the disk of a member is slow."""
    entry, answer = member.latest, member.answer
    evidence = []
    writes_ms = answer.writes_ms if answer is not None else ()
    if writes_ms and median(writes_ms) >= SLOW_MS:
        shown = ", ".join(f"{each:.0f}" for each in writes_ms)
        evidence.append(f"small synced writes take {shown} ms")
    mean, count = float(entry.get("log_write_mean_ms", 0)), int(entry.get("log_writes", 0))
    if mean >= (SLOW_MEAN_MS if writes_ms else SLOW_MS):
        evidence.append(f"its last {count} log writes took {mean:.0f} ms on average")
    if "disk" in (entry.get("fault_codes") or ()):
        evidence += map(str, entry.get("faults", ()))
    if answer is not None and answer.write_error and not _is_full(member):
        evidence.append(answer.write_error)
    return evidence


def _space(member: MemberView) -> tuple[int, int, int]:
    """Return free, total, and reserved bytes of the member's disk; negative if unknown."""
    entry = member.latest
    free, total = int(entry.get("disk_free", -1)), int(entry.get("disk_total", -1))
    return free, total, int(entry.get("disk_reserve", 0))


def _is_full(member: MemberView) -> bool:
    return "space" in (member.latest.get("fault_codes") or ()) or is_nearly_full(*_space(member))


def is_nearly_full(free: int, total: int, reserve: int) -> bool:
    """Tell whether a disk needs more space soon."""
    share = min(FREE_ENOUGH, FREE_SHARE * total) if total > 0 else 0
    return 0 <= free < max(FREE_MIN, 2 * reserve, share)


def disk_full(subject: str, free: int, total: int, reserve: int, data_dir: str) -> Finding:
    """Return the finding that the disk of ``data_dir`` is nearly full."""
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


# -- nodes that have stopped serving, because their logs do not fit the cluster's ------------------

_TEXT = "it has stopped serving: this member or others run on an old or copied disk"
_MANUAL = 'docs/operations/emergencies.md, "When a disk is wrong"'


def check_disks(cluster: Cluster) -> dict[str, Finding]:
    """Return the finding of each node that has diverged, by the address at which it answers."""
    return {each.address: _diverged(cluster, each) for each in cluster.results if each.has_diverged}


def _diverged(cluster: Cluster, result: ProbeResult) -> Finding:
    logs = [_log_of(each) for each in sorted(cluster.results, key=lambda each: each.id)]
    advice = (
        "compare the members above: whose disk was restored, cloned or remounted? This node may "
        "have the only copy of acknowledged writes, so keep its data directory",
        "if the right disk of a member still exists: stop that member, and start it with that disk",
        f"otherwise decide which member's data to keep: see {_MANUAL}",
    )
    # A clone knows the address of its original as its own.
    subject = f"node {result.id} ({plain(result.address)})"
    reason = str(result.status.get("unavailable"))
    return Finding(Kind.WRONG_DISK, subject, _TEXT, [reason, *logs], advice)


def _log_of(result: ProbeResult) -> str:
    status = result.status
    return (
        f"node {result.id} ({status.get('host')}:{status.get('data_dir')}): term "
        f"{status.get('term')}, committed up to entry {status.get('commit_index')}, revision "
        f"{status.get('revision')}{', has stopped serving' if result.has_diverged else ''}"
    )


def wrong_disk_without_token(result: ProbeResult, fault: str) -> Finding:
    """Return the finding about a node whose GET /readyz shows ``fault``."""
    advice = f"uring --token-file FILE doctor  # compare the members; see {_MANUAL}"
    return Finding(Kind.WRONG_DISK, plain(result.address), _TEXT, [fault], [advice])
