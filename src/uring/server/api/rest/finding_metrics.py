"""The metrics for what ``uring doctor`` would say: a node's findings, and workers' problems."""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, get_args

from attrs import define
from prometheus_client.core import GaugeMetricFamily, Metric
from prometheus_client.registry import Collector
from twisted.logger import Logger

from uring.core.diagnosis.cluster_view import NEVER, STALE_SECONDS
from uring.core.diagnosis.diagnose import diagnose_from_node
from uring.core.diagnosis.findings import Finding
from uring.core.engine.interface import Engine
from uring.core.recipes.problems import ProblemKind, ProcessProblems
from uring.request_handlers.cluster.node_status import read_problems
from uring.server.api.rest.metrics import by_label

PROBLEM_KINDS = get_args(ProblemKind)
OTHER = "other"
"""The label of all unknown kinds.  Any client can store a kind, so it must not create a series."""

_log = Logger(namespace="uring.rest")


@define(eq=False)
class FindingCollector(Collector):
    findings: Sequence[Finding] | None = None
    """None if the checks have failed."""
    processes: Sequence[ProcessProblems] = ()
    has_all_processes: bool = False
    voters: Sequence[bool] = ()
    """For each voter, whether this node is in contact with it."""

    def collect(self) -> Iterator[Metric]:
        yield by_label(
            "findings",
            "Findings in GET /cluster/findings; a kind without findings has no series",
            "kind",
            Counter(each.json()["name"] for each in self.findings or ()),
        )
        yield by_label(
            "worker_problems",
            "Problems that client processes report; no series if they cannot be read",
            "kind",
            self._problem_counts(),
        )
        yield by_label(
            "check_complete",
            "Whether this scrape could read all findings, or all problems",
            "check",
            {"findings": self.findings is not None, "problems": self.has_all_processes},
        )
        text = "Voters in this node's cluster; 0 if the node is not a member"
        yield GaugeMetricFamily("uring_voters", text, len(self.voters))
        text = "Voters that this node is in contact with, including itself"
        yield GaugeMetricFamily("uring_voters_connected", text, sum(self.voters))

    def _problem_counts(self) -> Mapping[str, int]:
        if not (self.processes or self.has_all_processes):
            return {}
        counts = dict.fromkeys((*PROBLEM_KINDS, OTHER), 0)
        for process in self.processes:
            for report in process.reports:
                counts[report.kind if report.kind in PROBLEM_KINDS else OTHER] += 1
        return counts


async def collect_findings(engine: Engine) -> FindingCollector:
    """Measure a node.  This takes one bounded read, and never waits for a leader."""
    processes, gaps = await read_problems(engine)
    status = engine.status()
    nodes = engine.cluster()
    findings = None
    try:
        findings = diagnose_from_node(status, nodes, processes=processes, unchecked=gaps)
    except Exception:  # the other metrics matter most when something is wrong
        _log.failure("the findings could not be computed")
    return FindingCollector(findings, processes, not gaps, _voters(status, nodes))


def _voters(status: Mapping[str, Any], nodes: Sequence[Mapping[str, Any]]) -> list[bool]:
    if status["role"] == "NonMember":
        return []
    return [node["id"] == status["id"] or _is_heard(node) for node in nodes if node.get("voter")]


def _is_heard(node: Mapping[str, Any]) -> bool:
    """Return whether a peer has reported recently.  A connection alone may have gone silent."""
    return bool(node.get("connected")) and node.get("age", NEVER) < STALE_SECONDS
