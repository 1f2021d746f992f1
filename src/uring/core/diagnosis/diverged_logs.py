"""Findings about nodes that have stopped serving because their log conflicts with the cluster's."""

from uring.core.diagnosis.cluster_view import (
    Cluster,
    ProbeResult,
    plain,
)
from uring.core.diagnosis.findings import (
    Finding,
    Kind,
    replace_member,
)

_TEXT = "it has stopped serving: this member or others run on an old or copied disk"
_MANUAL = 'docs/operations/recover-cluster.md, "When a disk is wrong"'


def check_divergence(cluster: Cluster) -> dict[str, Finding]:
    """Return a finding for each diverged node, keyed by the address at which it responded."""
    return {each.address: _diverged(cluster, each) for each in cluster.results if each.has_diverged}


def _diverged(cluster: Cluster, result: ProbeResult) -> Finding:
    logs = [_log_of(each) for each in sorted(cluster.results, key=lambda each: each.id)]
    advice = (
        "compare the members above: whose disk was restored, cloned or remounted? This node may "
        "have the only copy of acknowledged writes, so keep its data directory",
        "if the right disk of a member still exists: stop that member, and start it with that disk",
        *_add_again(cluster, result),
        f"otherwise decide which member's data to keep: see {_MANUAL}",
    )
    # Name the node by the address that we probed.  If it runs on a cloned disk, the address that it
    # advertises belongs to the original node.
    subject = f"node {result.id} ({plain(result.address)})"
    reason = str(result.status.get("unavailable"))
    return Finding(Kind.WRONG_DISK, subject, _TEXT, [reason, *logs], advice)


def _add_again(cluster: Cluster, result: ProbeResult) -> list[str]:
    member = cluster.members.get(result.id)
    # A clone runs beside the member, which must stay.
    if member is None or member.answer is not result or not cluster.serves:
        return []
    return [
        "only if this node's disk is the old one, and the others have their original disks: stop "
        f"it, move its data directory away, start it with {cluster.peer_option} and without "
        "--bootstrap, and run:",
        *replace_member(cluster, member),
    ]


def _log_of(result: ProbeResult) -> str:
    status = result.status
    return (
        f"node {result.id} ({status.get('host')}:{status.get('data_dir')}): term "
        f"{status.get('term')}, committed up to entry {status.get('commit_index')}, revision "
        f"{status.get('revision')}{', has stopped serving' if result.has_diverged else ''}"
    )


def wrong_disk_without_token(result: ProbeResult, fault: str) -> Finding:
    """Return the finding for a diverged node, based only on the ``fault`` in its GET /readyz."""
    advice = f"uring --token-file FILE doctor  # compare the members; see {_MANUAL}"
    return Finding(Kind.WRONG_DISK, plain(result.address), _TEXT, [fault], [advice])
