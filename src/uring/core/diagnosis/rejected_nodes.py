"""Findings about nodes that their peers reject.

A node is rejected if it is *wiped* (it restarted without its data), belongs to another cluster, has
not been added as a member, or is not trusted.
"""

from collections.abc import Iterable

from attrs import define, field

from uring.core.diagnosis.cluster_view import (
    Cluster,
    ClusterView,
    MemberView,
    PeerProblem,
    ProbeResult,
    plain,
)
from uring.core.diagnosis.findings import RENEW, Finding, Kind, replace_member

_NOT_TRUSTED = frozenset({"secret", "certificate", "tls", "version"})
"""The peer problem codes that indicate that two nodes do not trust each other."""


@define
class RefusedNodes:
    """Builds findings from the rejected peer connections that the nodes report."""

    view: ClusterView
    findings: list[Finding] = field(factory=list, init=False)
    wiped: dict[str, set[int]] = field(factory=dict, init=False)
    """The IDs of the members that have lost their data, by cluster ID."""
    misplaced: set[str] = field(factory=set, init=False)
    """The addresses of the nodes that run in a member's place, but belong to another cluster."""

    def __attrs_post_init__(self) -> None:
        for cluster in self.view.clusters:
            for other in self.view.clusters:
                for result in other.results if other is not cluster else ():
                    self._misplaced(cluster, other, result)
        for cluster in self.view.named:
            for result in cluster.results:
                for problem in result.problems:
                    self._refusal(cluster, result, problem)
            self._removed(cluster)
        for result in self.view.without_cluster:
            self._without_cluster(result)

    def _add(
        self, kind: Kind, subject: str, text: str, evidence: Iterable[str], advice: Iterable[str]
    ) -> None:
        self.findings.append(Finding(kind, subject, text, evidence, advice))

    # -- members of clusters ---------------------------------------------------------------------

    def _misplaced(self, cluster: Cluster, other: Cluster, result: ProbeResult) -> None:
        """Report a member that has created a new cluster, or runs on another cluster's disk."""
        member = cluster.members.get(result.id)
        if member is None or member.is_alive or not _is_in_place_of(result, member, cluster):
            return
        if set(other.members) <= {result.id}:
            why = "it has created another cluster ({}) with --bootstrap or --initial-cluster"
            set_aside = [
                f"uring -e {result.address} backup {other.id[:8]}.backup  # check it for data",
                f"if cluster {other.id[:8]} is not needed: stop node {member.id}, and rename its "
                "new data directory",
            ]
        elif cluster.has_quorum and not other.has_quorum:  # or each could accuse the other
            why = "its data directory belongs to another cluster ({})"
            set_aside = [
                f"only if its own disk is lost: stop node {member.id}, and rename the data "
                "directory that it has now"
            ]
        else:
            return
        self.misplaced |= {plain(result.address), result.advertised}
        advice = [
            *set_aside,
            f"{cluster.command} members remove {member.id}",
            f"start it with {cluster.peer_option}, without --bootstrap",
            f"{cluster.command} members add {member.id}",
        ]
        self._wiped(cluster, member, why.format(other.id), member.address, advice)

    def _wiped(
        self,
        cluster: Cluster,
        member: MemberView,
        why: str,
        address: str,
        advice: list[str] | None = None,
    ) -> None:
        """Report a member that runs at ``address`` without its data, unless already reported."""
        known = self.wiped.setdefault(cluster.id, set())
        if member.id in known:
            return
        known.add(member.id)
        evidence = [
            why,
            f"{cluster.name} knows it with the data directory {member.instance[:8]}",
            "if the disk is just not mounted: stop it, mount it, and start it again",
        ]
        if address != member.address:
            evidence.append(
                f"it comes from {address}; if the node at {member.address} still has its data, "
                "start that one, and give this one a different --id"
            )
        text = "it has restarted without its data"
        advice = advice or replace_member(cluster, member)
        self._add(Kind.WIPED, member.name, text, evidence, advice)

    def _refusal(self, cluster: Cluster, result: ProbeResult, problem: PeerProblem) -> None:
        """Report a connection between a member and another node that either side rejected."""
        member = cluster.members.get(problem.node or 0)
        if problem.code == "instance" and problem.by == "here" and member is not None:
            # Once a member is added again, its refusal stays on record until it has reconnected.
            is_connected = member.id in (result.status.get("connected") or ())
            if member.is_alive and problem.address == member.address and not is_connected:
                return
            why = f"node {result.id} refuses it: {problem.reason}"
            self._other_directory(cluster, member, problem.address, problem.reason, why)
        elif problem.code == "cluster":
            self._other_cluster(cluster, result, problem)
        else:
            self._id_or_trust(result, problem)

    def _other_directory(
        self, cluster: Cluster, member: MemberView, address: str, reason: str, why: str
    ) -> None:
        """Report a node at ``address`` that has a member's ID but a different data directory."""
        if member.is_alive or (address != member.address and not member.is_gone):
            self._add(
                Kind.ID_TAKEN,
                f"the node at {address}",
                f"its ID {member.id} already belongs to {member.name}",
                (reason, f"{cluster.name} knows node {member.id} at {member.address}"),
                [
                    f"start the node at {address} with a new --id and a new --data-dir",
                    f"or if it is a clone of an earlier node {member.id}, just stop it",
                ],
            )
        else:
            self._wiped(cluster, member, why, address)

    def _other_cluster(self, cluster: Cluster, result: ProbeResult, problem: PeerProblem) -> None:
        own = result.advertised
        peer = problem.address
        if {own, peer} & self.misplaced:
            return
        member = next((m for m in cluster.members.values() if m.address == peer), None)
        text = "two nodes that should be peers belong to different clusters"
        remount = ""
        if member is not None:
            text = f"a node of another cluster is at node {member.id}'s address"
            remount = f"if node {member.id} has the wrong disk: stop it, and mount the right disk"
        first, second = sorted((own, peer))
        advice = (
            remount,
            f"remove --peer {peer} from the node at {own}, or --peer {own} from the node at {peer}",
            f"uring -e {result.endpoint_at(first)},{result.endpoint_at(second)} status",
        )
        evidence = f"at {own}: {problem.reason}"
        self._add(Kind.WRONG_CLUSTER, f"{first} and {second}", text, [evidence], advice)

    def _id_or_trust(self, result: ProbeResult, problem: PeerProblem) -> bool:
        """Report ``problem`` if it is a duplicate node ID or a failed authentication between nodes.

        Return whether it was reported.
        """
        if problem.code == "id":
            self._add(
                Kind.ID_TAKEN,
                f"the node at {problem.address}",
                f"two nodes have the ID {result.id}",
                [f"{plain(result.address)}: {problem.reason}"],
                ["start the one that is not a member yet with a new --id and a new --data-dir"],
            )
        elif problem.code in _NOT_TRUSTED:
            advice = "compare --peer-ca, --peer-cert, --peer-key and --peer-secret-file of both"
            if problem.code == "version":
                advice = "upgrade the older node: see docs/operations/members.md#upgrade"
            elif problem.code == "tls":
                advice += f"; if a certificate has expired: {RENEW}"
            self._add(
                Kind.REFUSED,
                f"node {result.id} ({result.advertised}) and {problem.address}",
                "they do not trust each other",
                [f"at {result.advertised}: {problem.reason}"],
                [advice],
            )
        else:
            return False
        return True

    def _removed(self, cluster: Cluster) -> None:
        """Report nodes that have this cluster's data but are not members of it."""
        for result in cluster.results:
            if cluster.members and result.id not in cluster.members:
                name = f"node {result.id} ({plain(result.address)})"
                text = f"it is not a member of {cluster.name}: it was removed, or was never added"
                purpose = "only if it should be a member; otherwise stop it"
                advice = (
                    f"{cluster.command} members add {result.id} {result.advertised}  # {purpose}"
                )
                self._add(Kind.NOT_A_MEMBER, name, text, (), [advice])

    # -- nodes without a cluster -----------------------------------------------------------------

    def _without_cluster(self, result: ProbeResult) -> None:
        name = f"node {result.id} ({result.advertised})"
        peers = [self.view.at(problem.address) for problem in result.problems]
        met = [str(each) for each in result.status.get("connected_clusters") or ()]
        met += [peer.cluster for peer in peers if peer and peer.answered and peer.cluster]
        met = list(dict.fromkeys(met))
        wanted = next((c for c in self.view.named if any(r.named for r in c.results)), None)
        is_astray = wanted is not None and any(each != wanted.id for each in met)
        if (is_astray and result.named) or len(met) > 1:
            evidence = [f"it has connected to cluster {each}" for each in met]
            evidence += [f"the endpoints belong to cluster {wanted.id}"] if wanted else []
            peer_option = wanted.peer_option if wanted else "--peer of one cluster"
            self._add(
                Kind.WRONG_CLUSTER,
                name,
                "its --peer belongs to another cluster",
                [*evidence, *map(str, result.problems)],
                [f"stop it, and start it with {peer_option} alone"],
            )
            return
        cluster = self.view.cluster(met[0]) if met else None
        member = cluster.members.get(result.id) if cluster is not None else None
        was_added = member is not None and member.instance in ("", result.status.get("instance"))
        for problem in result.problems:
            if problem.code == "instance" and not was_added:
                self._refused_for_directory(result, name, problem, cluster)
                return
            if self._id_or_trust(result, problem):
                return
        self._not_added(result, name, cluster or wanted)

    def _refused_for_directory(
        self, result: ProbeResult, name: str, problem: PeerProblem, cluster: Cluster | None
    ) -> None:
        member = cluster.members.get(result.id) if cluster is not None else None
        why = f"{problem.address} refuses it: {problem.reason}"
        if cluster is not None and member is not None:
            self._other_directory(cluster, member, result.advertised, problem.reason, why)
        else:
            text = "it has restarted without its data, or another node has the same ID"
            advice = f"uring -e {result.endpoint_at(problem.address)} doctor"
            advice += f"  # whether node {result.id} runs elsewhere"
            self._add(Kind.WIPED, name, text, [why], [advice])

    def _not_added(self, result: ProbeResult, name: str, cluster: Cluster | None) -> None:
        add = f"members add {result.id} {result.advertised}"
        if cluster is not None:
            if result.id in self.wiped.get(cluster.id, ()):
                return
            advice = [f"start it with {cluster.peer_option}", f"{cluster.command} {add}"]
            if result.id in cluster.members:
                advice = [f"{advice[0]}, then run uring doctor again"]
            elif result.status.get("connected"):
                del advice[0]
        elif members := result.status.get("ask"):
            advice = [f"uring -e {result.endpoint_at(members[0])} {add}"]
        elif "bootstrap" in (result.status.get("fault_codes") or ()):
            advice = [str(result.status.get("unavailable"))]
        elif result.problems:
            peer = result.problems[0].address
            advice = [f"start the node at {peer}, or point this node's --peer at a running member"]
        else:
            advice = [
                "start it with --peer HOST:PORT of a member; only the first node of a new cluster "
                "is started with --bootstrap"
            ]
        text = "it belongs to no cluster"
        self._add(Kind.NOT_A_MEMBER, name, text, map(str, result.problems), advice)


def _is_in_place_of(result: ProbeResult, member: MemberView, cluster: Cluster) -> bool:
    """Return whether a node of another cluster is running in place of ``member``.

    Matching the ID and address is not enough, because unrelated clusters may use the same IDs and
    the same addresses, such as 127.0.0.1:8080.
    """
    if all(member.location):
        return member.location == (result.status.get("host"), result.status.get("data_dir"))
    refused = [
        problem.address
        for other in cluster.results
        for problem in other.problems
        if problem.code == "cluster"
    ]
    return member.address in refused and result.own.get("address") == member.address
