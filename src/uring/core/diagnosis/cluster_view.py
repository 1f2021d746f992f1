"""A model of one or more clusters, assembled from the responses of several nodes.

To *probe* an address is to request the status of the node there.  An address is *named* if the
operator passed it in, as opposed to one that was discovered through another node.
"""

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from enum import StrEnum
from typing import Any

import msgspec
from attrs import define, field, frozen

from uring.core.diagnosis.processes import Process
from uring.core.recipes.problems import ProcessProblems
from uring.utils.inputs.addresses import PLAIN, SECURE, with_scheme


class Outcome(StrEnum):
    """The possible outcomes of probing an address."""

    ANSWERED = "answered"
    REFUSED = "refused"
    SILENT = "silent"
    """The connection attempt or the request timed out."""
    UNAUTHORIZED = "unauthorized"
    TLS = "tls"
    FULL = "full"
    """The node has reached a connection limit."""
    FOREIGN = "foreign"
    """Something responded, but it is not a uring node."""
    UNREACHABLE = "unreachable"


PROBLEM_SECONDS = 5.0
"""Peer connection problems older than this are ignored.

Nodes reconnect every two seconds, so a problem that persists is always more recent.
"""
STALE_SECONDS = 3.0
"""A member's status report is stale if it is older than this.  Members report once a second."""
NEVER = 1e9
"""The placeholder age, in seconds, of a report that was never received."""


class PeerProblem(msgspec.Struct, frozen=True):
    """A problem with a node's connection to a peer, as reported by GET /status."""

    address: str = ""
    code: str = ""
    reason: str = ""
    node: int | None = None
    by: str = ""
    """Which side refused the connection: "here" for this node, "there" for the peer."""
    age: float = 0.0

    def __str__(self) -> str:
        return f"{self.address}: {self.reason}"


@frozen
class ProbeResult:
    """The responses from one address, or the reason why it did not respond."""

    address: str
    named: bool
    """True if the operator supplied the address, False if it was learned from a node."""
    outcome: Outcome = Outcome.ANSWERED
    detail: str = ""
    code: str = ""
    """The error code, if the probe failed."""
    status: Mapping[str, Any] = field(factory=dict)
    """The response of GET /status.  Without a token, it contains only "id" and "cluster"."""
    nodes: tuple[Mapping[str, Any], ...] = ()
    """The response of GET /cluster."""
    clock: tuple[float, float] | None = None
    """How far the node's wall clock is ahead of ours, and the margin of error, in seconds."""
    read_error: str | None = None
    """The error message from a trial linearizable read; "" on success, None if not attempted."""
    writes_ms: tuple[float, ...] = ()
    """The durations of synced test writes to the node's disk, in milliseconds."""
    write_error: str = ""
    partitions: tuple[Mapping[str, Any], ...] = ()
    """The response of GET /partitions."""
    schedules: tuple[Mapping[str, Any], ...] = ()
    """The "schedules" of GET /jobs.  Only one node of each cluster is asked."""
    timers: tuple[Mapping[str, Any], ...] = ()
    """The "timers" of GET /jobs."""
    assignments: tuple[Mapping[str, Any], ...] = ()
    """The "assignments" of GET /jobs."""
    processes: tuple[ProcessProblems, ...] = ()
    """The problems that client processes have published."""
    ring_nodes: tuple[Mapping[str, Any], ...] = ()
    """The workers of the hash ring, from GET /mring/handoff."""
    rings: tuple[Mapping[str, Any], ...] = ()
    """The response of GET /rings."""
    routers: tuple[Mapping[str, Any], ...] = ()
    """The "routers" of GET /routers.  Only one node of each cluster is asked."""
    routers_unchecked: str = ""
    """Why ``routers`` may be incomplete.  They only have notices, so this is no finding either."""
    unchecked: tuple[tuple[str, str], ...] = ()
    """The parts that could not be read, or not completely, as (subject, reason) pairs."""
    checks: tuple[str, ...] = ()
    """The failed checks of GET /readyz, which needs no token."""

    @property
    def answered(self) -> bool:
        return self.outcome == Outcome.ANSWERED

    @property
    def id(self) -> int:
        return int(self.status.get("id") or 0)

    @property
    def cluster(self) -> str:
        return str(self.status.get("cluster") or "")

    @property
    def scheme(self) -> str:
        """The scheme that the addresses which this node reports inherit, or "" if it has none."""
        return next((each for each in (SECURE, PLAIN) if self.address.startswith(each)), "")

    def endpoint_at(self, address: str) -> str:
        """Return how a suggested command names another node of this node's cluster."""
        return with_scheme(self.scheme + address, has_credentials=False)

    @property
    def has_diverged(self) -> bool:
        """Whether the node has stopped serving because its log conflicts with the cluster's."""
        return "diverged" in (self.status.get("fault_codes") or ())

    @property
    def own(self) -> Mapping[str, Any]:
        """The node's entry for itself in GET /cluster."""
        return next((node for node in self.nodes if node.get("id") == self.id), {})

    @property
    def advertised(self) -> str:
        """The address at which other nodes reach this node."""
        return str(self.own.get("address") or plain(self.address))

    @property
    def problems(self) -> list[PeerProblem]:
        with suppress(msgspec.ValidationError):  # not a uring node, or a much newer release
            found = msgspec.convert(self.status.get("peer_problems") or [], list[PeerProblem])
            recent = [each for each in found if each.age <= PROBLEM_SECONDS]
            return sorted(recent, key=lambda each: each.age)
        return []


def plain(address: str) -> str:
    """Return the address without its scheme."""
    return address.removeprefix(SECURE).removeprefix(PLAIN)


@frozen
class PeerReport:
    """One node's report about another member, from its response to GET /cluster."""

    by: ProbeResult
    entry: Mapping[str, Any]

    @property
    def is_fresh(self) -> bool:
        """Whether the member is connected to the reporting node, and was heard from recently."""
        return bool(self.entry.get("connected")) and self.age < STALE_SECONDS

    @property
    def age(self) -> float:
        return float(self.entry.get("age", NEVER))


@define
class MemberView:
    id: int
    address: str
    is_voter: bool
    instance: str
    reports: list[PeerReport] = field(factory=list)
    """Other nodes' reports about this member, newest first."""
    probe: ProbeResult | None = None
    """The result of probing the member's address."""
    answer: ProbeResult | None = None
    """The same as ``probe`` if this member responded.  None if there was no response, or if a
    different node responded at the member's address."""
    stopped: Process | None = None
    """The member's process, if it is on this machine and suspended (for example by SIGSTOP)."""

    @property
    def name(self) -> str:
        return f"node {self.id} ({self.address})"

    @property
    def outcome(self) -> Outcome:
        return Outcome.UNREACHABLE if self.probe is None else self.probe.outcome

    @property
    def is_alive(self) -> bool:
        """Whether the member is running, according to its own response or to other nodes."""
        return self.answer is not None or any(report.is_fresh for report in self.reports)

    @property
    def answers(self) -> bool:
        """Whether the member responds to requests.

        If we cannot connect to the member at all, rely on the other nodes' reports about it.
        """
        return self.outcome == Outcome.UNAUTHORIZED or (
            self.is_alive and self.outcome != Outcome.SILENT
        )

    @property
    def is_gone(self) -> bool:
        """Whether the member is definitely down: nothing listens at its address."""
        return not self.is_alive and self.outcome == Outcome.REFUSED

    @property
    def latest(self) -> Mapping[str, Any]:
        """The most recent information about the member from any node's GET /cluster."""
        if self.answer is not None and self.answer.own:
            return self.answer.own
        return self.reports[0].entry if self.reports else {}

    @property
    def snapshot(self) -> Mapping[str, Any] | None:
        """The progress of the snapshot that the member is receiving, which only others know."""
        entries = (self.latest, *(each.entry for each in self.reports))
        return next((each["snapshot"] for each in entries if "snapshot" in each), None)

    @property
    def location(self) -> tuple[str, str]:
        """The host (or container) and data directory that the member last ran with, if known."""
        return str(self.latest.get("host", "")), str(self.latest.get("data_dir", ""))

    @property
    def age(self) -> float:
        """Seconds since any node heard from the member."""
        return 0.0 if self.answer else min([each.age for each in self.reports], default=NEVER)

    @property
    def applied(self) -> int:
        return int(self.latest.get("applied_index", 0))

    @property
    def known_index(self) -> int:
        """The highest log index that the member is known to have; 0 if unknown."""
        matched = [int(each.entry.get("match_index", 0)) for each in self.reports]
        return self.applied if self.is_alive else max(self.applied, *matched, 0)


@define
class Cluster:
    """One cluster: the nodes that responded, and the members that they report."""

    id: str
    results: list[ProbeResult]
    """The nodes that responded, ordered from most to least up to date, with diverged nodes last."""
    members: dict[int, MemberView] = field(factory=dict, init=False)

    def __attrs_post_init__(self) -> None:
        self.results.sort(
            key=lambda each: (each.has_diverged, -int(each.status.get("applied_index", 0)))
        )

    @property
    def name(self) -> str:
        return f"cluster {self.id[:8]}"

    @property
    def voters(self) -> list[MemberView]:
        return [member for member in self.members.values() if member.is_voter]

    @property
    def quorum(self) -> int:
        return len(self.voters) // 2 + 1

    @property
    def commit(self) -> int:
        members = [m for m in self.members.values() if not (m.answer and m.answer.has_diverged)]
        known = [member.latest.get("commit_index", 0) for member in members]
        return max(map(int, known), default=0)

    @property
    def leader(self) -> MemberView | None:
        known = [(each.status.get("term", 0), each.status.get("leader")) for each in self.results]
        _, found = max([each for each in known if each[1]], default=(0, None))
        return self.members.get(int(found)) if found else None

    @property
    def serves(self) -> bool:
        """Whether any node completed a linearizable read, which requires a quorum."""
        return any(result.read_error == "" for result in self.results)

    @property
    def has_quorum(self) -> bool:
        """Whether a quorum of voters can reach each other."""
        return self.serves or len(self.connected_voters()) >= self.quorum

    @property
    def contact(self) -> ProbeResult:
        """The node to send commands to: the leader, or else the most up-to-date one."""
        leader = self.leader
        return leader.answer if leader and leader.answer else self.results[0]

    @property
    def command(self) -> str:
        return f"uring -e {self.contact.address}"

    @property
    def peer_option(self) -> str:
        """The ``--peer`` option with which a new node can join this cluster."""
        return f"--peer {plain(self.contact.address)}"

    def entries_behind(self, member: MemberView) -> int:
        """Return how many log entries a member is behind the commit index; 0 if unknown."""
        known = member.known_index
        return max(0, self.commit - known) if known else 0

    def connected_voters(self) -> list[MemberView]:
        """Return the connected voters, as seen by the responding node that reaches the most."""
        groups = [
            [voter for voter in self.voters if self._is_connected(result, voter)]
            for result in self.results
        ]
        return max(groups, key=len, default=[])

    def _is_connected(self, result: ProbeResult, member: MemberView) -> bool:
        """Return whether the probed node is connected to ``member``, or is that member."""
        if member.answer is result:
            return True
        report = next((each for each in member.reports if each.by is result), None)
        if report is None or not report.entry.get("connected"):
            return False
        return report.is_fresh or member.answer is not None


@define
class ClusterView:
    results: list[ProbeResult]
    by_node: bool = False
    """True if a node built this view from its own data; False if ``uring doctor`` built it."""
    earlier: ClusterView | None = None
    """A view taken a moment earlier, for measuring progress."""
    process: Callable[[str], Process | None] = lambda address: None
    """A function that returns the local process listening at an address, if any."""
    clusters: list[Cluster] = field(init=False)
    """The clusters found, starting with the one that has the most addresses that the operator
    supplied."""

    def __attrs_post_init__(self) -> None:
        groups: dict[str, list[ProbeResult]] = {}
        for result in self.results:
            if result.answered and result.cluster:
                groups.setdefault(result.cluster, []).append(result)
        self.clusters = [self._cluster(key, group) for key, group in groups.items()]
        self.clusters.sort(key=lambda each: -sum(result.named for result in each.results))

    @property
    def without_cluster(self) -> list[ProbeResult]:
        return [each for each in self.results if each.answered and not each.cluster]

    @property
    def named(self) -> list[Cluster]:
        """The clusters that contain an address supplied by the operator.

        If there is no such cluster, all clusters are returned.
        """
        found = [c for c in self.clusters if any(result.named for result in c.results)]
        return found or self.clusters

    def cluster(self, cluster_id: str) -> Cluster | None:
        return next((each for each in self.clusters if each.id == cluster_id), None)

    def at(self, address: str) -> ProbeResult | None:
        """Return the result of probing ``address``, or None if it was not probed."""
        wanted = plain(address)
        return next((each for each in self.results if plain(each.address) == wanted), None)

    def member_at(self, result: ProbeResult) -> MemberView | None:
        """Return the member that is registered at the address of ``result``."""
        where = plain(result.address)
        members = [m for cluster in self.clusters for m in cluster.members.values()]
        return next((m for m in members if m.address == where or m.probe is result), None)

    def _cluster(self, cluster_id: str, results: Sequence[ProbeResult]) -> Cluster:
        cluster = Cluster(cluster_id, list(results))
        members = cluster.members
        for result in cluster.results:
            for entry in result.nodes:
                node_id = int(entry.get("id", 0))
                # Take the membership from the most up-to-date node only.  The other nodes just add
                # reports about those members.
                if not entry.get("member") or (
                    result is not cluster.results[0] and node_id not in members
                ):
                    continue
                address = str(entry.get("address", ""))
                instance = str(entry.get("instance", ""))
                new = MemberView(node_id, address, bool(entry.get("voter")), instance)
                member = members.setdefault(node_id, new)
                if result.id != node_id:
                    member.reports.append(PeerReport(result, entry))
        answers = {result.id: result for result in reversed(cluster.results)}
        for member in members.values():
            member.reports.sort(key=lambda report: report.age)
            member.answer = answers.get(member.id)
            member.probe = member.answer or self.at(member.address)
            process = None if member.answer else self.process(member.address)
            member.stopped = process if process is not None and process.is_stopped else None
        return cluster
