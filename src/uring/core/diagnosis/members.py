"""Findings about the members of a cluster: no quorum, or a member that is down or lagging."""

from collections.abc import Iterator

from uring.core.diagnosis.capacity import (
    check_backup_room,
    check_memory,
    check_snapshot_room,
    snapshot_text,
)
from uring.core.diagnosis.cluster_view import (
    NEVER,
    Cluster,
    ClusterView,
    MemberView,
    Outcome,
)
from uring.core.diagnosis.disks import check_space, check_speed, check_writes
from uring.core.diagnosis.findings import (
    Finding,
    Kind,
    bring_back,
    check_connection,
    curl,
    data_exposed,
    last_resort,
)

BEHIND_MAX = 10_000
"""A member that is more than this many log entries behind is always reported as lagging.

It will not catch up soon enough to serve its clients well.
"""


def check_quorum(cluster: Cluster, wiped: set[int]) -> Finding | None:
    """Return a finding that explains why the cluster cannot serve requests, or None if it can.

    ``wiped`` holds the IDs of the members that have lost their data.
    """
    if not cluster.voters or cluster.serves:
        return None
    voters = cluster.voters
    connected = cluster.connected_voters()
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
    unknown = [  # These voters may be running in a part of the network that we cannot reach.
        each
        for each in missing
        if each.id not in wiped
        and not (each.stopped or each.is_alive or each.is_gone or each.outcome == Outcome.FOREIGN)
    ]
    if len(unknown) >= cluster.quorum:
        text += f" through node {cluster.contact.id}; the others may continue without it"
        others = ",".join(cluster.contact.endpoint_at(member.address) for member in unknown)
        question = "from another machine: do they have a leader?"
        advice.insert(0, f"uring -e {others} doctor  # {question}")
    reasons = [
        f"{each.name}: " + ("it has lost its disk" if each.id in wiped else _why_missing(each))
        for each in missing
    ]
    advice = list(dict.fromkeys([*advice, last_resort(cluster)]))
    return Finding(Kind.NO_QUORUM, cluster.name, text, [*reasons, *errors], advice)


def _why_missing(member: MemberView) -> str:
    """Return the reason why the other members cannot reach ``member``."""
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
        yield check_writes(member)
        yield check_speed(cluster, member)
        yield check_memory(member)
        yield check_snapshot_room(cluster, member)
        yield check_backup_room(member)
        if member.latest.get("data_exposed"):
            host, data_dir = member.location
            yield data_exposed(member.name, data_dir, host)
    else:
        yield _down(cluster, member)
    yield check_space(member)


def unreached_notices(view: ClusterView) -> Iterator[Finding]:
    """Yield a notice for each member that only its peers vouch for."""
    for cluster in view.named:
        for member in cluster.members.values():
            probe = member.probe
            if member.is_alive and probe is not None and not (probe.answered or probe.named):
                yield Finding(
                    Kind.NOTICE,
                    member.name,
                    "the other members reach it, but this command could not check it",
                    [probe.detail],
                    ["name each member in --endpoint, at the address that its clients use"],
                )


def _down(cluster: Cluster, member: MemberView) -> Finding | None:
    if member.outcome == Outcome.FOREIGN:
        return None  # already reported as "port taken"
    behind = cluster.entries_behind(member)
    evidence = [
        f"{member.address}: {_why_missing(member)}",
        f"the others last heard from it {member.age:.0f} s ago" if member.age < NEVER else "",
        _positions(cluster, member) if behind else "",
    ]
    kind = Kind.MEMBER_DOWN
    text = "it does not run" if member.is_gone else "it does not answer"
    if behind and not member.is_gone:
        kind = Kind.LAGGING
        text = f"it is {behind} entries behind, and does not answer"
    elif member.is_voter and not cluster.has_quorum:
        return None  # already covered by the "no quorum" finding
    return Finding(kind, member.name, text, evidence, [bring_back(cluster, member)])


def _behind(view: ClusterView, cluster: Cluster, member: MemberView) -> Finding | None:
    """Report a member that lags behind the cluster.

    In a busy cluster, every member trails the current commit index slightly.  A member is therefore
    reported only if it has not even reached the commit index of a moment ago, or if it is more than
    ``BEHIND_MAX`` entries behind.
    """
    behind = cluster.entries_behind(member)
    before = view.earlier.cluster(cluster.id) if view.earlier is not None else None
    is_late = before is not None and member.applied < before.commit
    if not behind or not (is_late or behind > BEHIND_MAX):
        return None
    evidence = [_positions(cluster, member)]
    advice = curl(cluster.contact, member.address, "readyz?verbose")
    if member.snapshot:
        evidence.append(f"it is receiving a snapshot: {snapshot_text(member.snapshot)}")
        advice = f"{cluster.command} members  # shows the progress"
    if _is_isolated(cluster, member):
        evidence += ["it is running, but the others cannot reach it", *_peer_problems(member)]
        advice = check_connection(cluster, member)
    if before is not None and member.id in before.members:
        moved = member.applied - before.members[member.id].applied
        evidence.append(f"{moved} entries were applied during this check")
    text = f"it is {behind} entries behind"
    return Finding(Kind.LAGGING, member.name, text, evidence, (advice, "uring doctor"))


def _isolated(cluster: Cluster, member: MemberView) -> Finding | None:
    """Report a running member that the others cannot reach, even if it is not lagging yet."""
    if not cluster.has_quorum or not _is_isolated(cluster, member):
        return None
    text = "it is running, but the others cannot reach it"
    advice = check_connection(cluster, member)
    return Finding(Kind.MEMBER_DOWN, member.name, text, _peer_problems(member), [advice])


def _is_isolated(cluster: Cluster, member: MemberView) -> bool:
    """Return whether a member responds to us although no other member is connected to it."""
    connected = {each.id for each in cluster.connected_voters()}
    reports = [report for report in member.reports if report.by.id in connected]
    return (
        member.id not in connected
        and bool(reports)
        and not any(report.entry.get("connected") for report in reports)
    )


def _peer_problems(member: MemberView) -> list[str]:
    return [f"it reports {each}" for each in (member.answer.problems if member.answer else ())]


def _positions(cluster: Cluster, member: MemberView) -> str:
    return f"it is at log index {member.known_index}; the cluster is at {cluster.commit}"
