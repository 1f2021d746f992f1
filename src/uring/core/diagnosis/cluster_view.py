"""The state of clusters, joined from the answers of several nodes."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from enum import StrEnum
from typing import Any

import msgspec
from attrs import define, field, frozen

from uring.core.diagnosis.procfs import Process
from uring.core.recipes.problems import ProcessProblems

SECURE = "https://"
"""Prefix of the addresses of nodes that use TLS."""


class Outcome(StrEnum):
    """The outcomes of asking an address."""

    ANSWERED = "answered"
    REFUSED = "refused"
    SILENT = "silent"
    """Timeout of the connection or of the answer."""
    UNAUTHORIZED = "unauthorized"
    TLS = "tls"
    FULL = "full"
    """The node has reached a limit of connections."""
    FOREIGN = "foreign"
    """The answer is not that of a node."""
    UNREACHABLE = "unreachable"


PROBLEM_SECONDS = 5.0
"""Older problems with peers are ignored: nodes connect again every two seconds."""
STALE_SECONDS = 3.0
"""Older reports of members are ignored: members report once a second."""
NEVER = 1e9
"""The age of reports that never came."""


class PeerProblem(msgspec.Struct, frozen=True):
    """A problem of a node's connection to a peer, from GET /status."""

    address: str = ""
    code: str = ""
    reason: str = ""
    node: int | None = None
    by: str = ""
    """ "here" if the node refused the peer, "there" if the peer refused the node."""
    age: float = 0.0

    def __str__(self) -> str:
        return f"{self.address}: {self.reason}"


@frozen
class ProbeResult:
    """The answer of one address, or the reason why there is none."""

    address: str
    named: bool
    """Whether the operator named the address.  Otherwise, a node did."""
    outcome: Outcome = Outcome.ANSWERED
    detail: str = ""
    code: str = ""
    """The error code of the answer."""
    status: Mapping[str, Any] = field(factory=dict)
    """The answer to GET /status.  Without a token, only "id" and "cluster" are known."""
    nodes: tuple[Mapping[str, Any], ...] = ()
    """The answer to GET /cluster."""
    clock: tuple[float, float] | None = None
    """The offset of its wall clock from ours, and the uncertainty of it, in seconds."""
    read_error: str | None = None
    """The error of a linearizable read.  Empty if it succeeded, None if it was not tried."""
    writes_ms: tuple[float, ...] = ()
    """The duration of synced writes to its disk."""
    write_error: str = ""
    partitions: tuple[Mapping[str, Any], ...] = ()
    """The answer to GET /partitions."""
    schedules: tuple[Mapping[str, Any], ...] = ()
    """The answer to GET /schedules."""
    timers: tuple[Mapping[str, Any], ...] = ()
    """The answer to GET /timers."""
    assignments: tuple[Mapping[str, Any], ...] = ()
    """The answer to GET /assignments."""
    processes: tuple[ProcessProblems, ...] = ()
    """The problems that processes have published."""
    ring_nodes: tuple[Mapping[str, Any], ...] = ()
    """The workers of the ring, from GET /mring/handoff."""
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
        """The prefix for endpoints of this node's cluster: "https://" or nothing."""
        return SECURE if self.address.startswith(SECURE) else ""

    @property
    def has_diverged(self) -> bool:
        """Whether the node has stopped serving, because its log does not fit the cluster's."""
        return "diverged" in (self.status.get("fault_codes") or ())

    @property
    def own(self) -> Mapping[str, Any]:
        """The node's entry for itself in GET /cluster."""
        return next((node for node in self.nodes if node.get("id") == self.id), {})

    @property
    def advertised(self) -> str:
        """The address by which other nodes reach this one."""
        return str(self.own.get("address") or plain(self.address))

    @property
    def problems(self) -> list[PeerProblem]:
        with suppress(msgspec.ValidationError):  # it is not a node, or much newer
            found = msgspec.convert(self.status.get("peer_problems") or [], list[PeerProblem])
            recent = [each for each in found if each.age <= PROBLEM_SECONDS]
            return sorted(recent, key=lambda each: each.age)
        return []


def plain(address: str) -> str:
    """Return the address without "https://"."""
    return address.removeprefix(SECURE)


@frozen
class PeerReport:
    """The entry of a member in another node's GET /cluster."""

    by: ProbeResult
    entry: Mapping[str, Any]

    @property
    def is_fresh(self) -> bool:
        """Whether the member is connected to the node, and has just reported."""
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
    """The reports of other nodes, the newest first."""
    probe: ProbeResult | None = None
    """The result of asking the member itself."""
    answer: ProbeResult | None = None
    """The same if the member answered, and not another node at its address."""
    stopped: Process | None = None
    """Its process, if that runs on this machine and is stopped."""

    @property
    def name(self) -> str:
        return f"node {self.id} ({self.address})"

    @property
    def outcome(self) -> Outcome:
        return Outcome.UNREACHABLE if self.probe is None else self.probe.outcome

    @property
    def is_alive(self) -> bool:
        """Whether the member runs, according to itself or to others."""
        return self.answer is not None or any(report.is_fresh for report in self.reports)

    @property
    def answers(self) -> bool:
        """Whether the member answers us, or others if we cannot reach it."""
        return self.outcome == Outcome.UNAUTHORIZED or (
            self.is_alive and self.outcome != Outcome.SILENT
        )

    @property
    def is_gone(self) -> bool:
        """Whether nothing listens at its address.  A slow member still accepts connections."""
        return not self.is_alive and self.outcome == Outcome.REFUSED

    @property
    def latest(self) -> Mapping[str, Any]:
        """The newest entry of the member in any GET /cluster."""
        if self.answer is not None and self.answer.own:
            return self.answer.own
        return self.reports[0].entry if self.reports else {}

    @property
    def location(self) -> tuple[str, str]:
        """The machine (or container) and the data directory of its last run, if known."""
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
        """The end of its log, as far as known; 0 if unknown."""
        matched = [int(each.entry.get("match_index", 0)) for each in self.reports]
        return self.applied if self.is_alive else max(self.applied, *matched, 0)


@define
class Cluster:
    """One cluster: the nodes that answered, and the members that they report."""

    id: str
    results: list[ProbeResult]
    """The nodes that answered, the most up-to-date first, and those that have diverged last."""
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
        """Whether any node completed a linearizable read, which takes a majority."""
        return any(result.read_error == "" for result in self.results)

    @property
    def has_quorum(self) -> bool:
        """Whether enough voters reach each other."""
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
        """The option for nodes that are to join this cluster."""
        return f"--peer {plain(self.contact.address)}"

    def entries_behind(self, member: MemberView) -> int:
        """Return by how many entries a member is behind; 0 if unknown."""
        known = member.known_index
        return max(0, self.commit - known) if known else 0

    def connected_voters(self) -> list[MemberView]:
        """Return the largest set of voters that are connected to one of them."""
        groups = [
            [voter for voter in self.voters if self._is_connected(result, voter)]
            for result in self.results
        ]
        return max(groups, key=len, default=[])

    def _is_connected(self, result: ProbeResult, member: MemberView) -> bool:
        """Tell whether a node is connected to ``member``, which may be the node itself."""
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
    """Whether the view of a single node is all there is.  The doctor asks every node."""
    earlier: ClusterView | None = None
    """The state a moment earlier."""
    process: Callable[[str], Process | None] = lambda address: None
    """Returns the process that listens at an address of this machine."""
    clusters: list[Cluster] = field(init=False)
    """The clusters, starting with the one of most addresses that the operator named."""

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
        """The clusters of which the operator named a node; all if there is none."""
        found = [c for c in self.clusters if any(result.named for result in c.results)]
        return found or self.clusters

    def cluster(self, cluster_id: str) -> Cluster | None:
        return next((each for each in self.clusters if each.id == cluster_id), None)

    def at(self, address: str) -> ProbeResult | None:
        """Return the result of asking ``address``."""
        wanted = plain(address)
        return next((each for each in self.results if plain(each.address) == wanted), None)

    def member_at(self, result: ProbeResult) -> MemberView | None:
        """Return the member that has the address of ``result``."""
        where = plain(result.address)
        members = [m for cluster in self.clusters for m in cluster.members.values()]
        return next((m for m in members if m.address == where or m.probe is result), None)

    def _cluster(self, cluster_id: str, results: Sequence[ProbeResult]) -> Cluster:
        cluster = Cluster(cluster_id, list(results))
        members = cluster.members
        for result in cluster.results:
            for entry in result.nodes:
                node_id = int(entry.get("id", 0))
                # Only the most up-to-date node knows which members there are.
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
