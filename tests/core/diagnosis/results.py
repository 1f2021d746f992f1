"""Made-up answers of nodes, and the findings about them."""

from collections.abc import Sequence
from typing import Any

from attrs import evolve

from uring.core.diagnosis.cluster_view import ClusterView, Outcome, ProbeResult
from uring.core.diagnosis.diagnose import diagnose
from uring.core.diagnosis.findings import Finding
from uring.core.diagnosis.processes import Process

GIB = 2**30
ONE, TWO = "a" * 32, "b" * 32
NOW = 1_700_000_000.0


def address(node_id: int) -> str:
    return f"10.0.0.{node_id}:8080"


def place(node_id: int) -> dict[str, str]:
    """Return where a node runs, and how it was started."""
    command = f"cd / && twistd -n uring -e {address(node_id)} -i {node_id} -d /srv/uring"
    return {"host": f"machine-{node_id}", "data_dir": "/srv/uring", "command": command}


def line(node_id: int, **changed: Any) -> dict[str, Any]:
    """Return the entry of a healthy member in GET /cluster."""
    return {
        "id": node_id,
        "address": address(node_id),
        "member": True,
        "voter": True,
        "instance": f"{node_id:032x}",
        "connected": True,
        "age": 0.5,
        "role": "Leader" if node_id == 1 else "Follower",
        "applied_index": 100,
        "commit_index": 100,
        "last_index": 100,
        "wall_time": NOW,
        "disk_free": 50 * GIB,
        "disk_total": 100 * GIB,
        "disk_reserve": 128 << 20,
        "fault_codes": [],
        "faults": [],
        "log_writes": 10,
        "log_write_mean_ms": 1.0,
        **place(node_id),
        **changed,
    }


def answer(node_id: int, *lines: dict[str, Any], **changed: Any) -> ProbeResult:
    """Return the answer of a healthy member, with ``changed`` in its status."""
    told = lines or tuple(line(each, age=0.0 if each == node_id else 0.5) for each in (1, 2, 3))
    return ProbeResult(
        address(node_id),
        named=True,
        status={
            "id": node_id,
            "role": "Leader" if node_id == 1 else "Follower",
            "term": 2,
            "leader": 1,
            "applied_index": 100,
            "commit_index": 100,
            "cluster": ONE,
            "instance": f"{node_id:032x}",
            "peer_problems": [],
            **place(node_id),
            **changed,
        },
        nodes=told,
        clock=(0.0, 0.01),
        read_error="",
        writes_ms=(1.0, 1.0, 2.0),
    )


def dead(node_id: int, outcome: Outcome = Outcome.REFUSED, named: bool = True) -> ProbeResult:
    """Return the result of asking a member that does not run."""
    return ProbeResult(address(node_id), named, outcome, "no answer")


def silent(node_id: int) -> ProbeResult:
    """Return the result of asking a member that hangs."""
    return dead(node_id, Outcome.SILENT)


def gone(node_id: int, **changed: Any) -> dict[str, Any]:
    """Return the entry of a member that has lost all connections."""
    return line(node_id, **{"connected": False, "age": 60.0, **changed})


def without_leader(seen: ProbeResult, refusal: str = "no leader at the moment") -> ProbeResult:
    """Return the answer of a node that knows no leader."""
    return evolve(seen, status={**seen.status, "leader": None}, read_error=refusal)


def problem(code: str, node_id: int, by: str = "here", where: str = "") -> dict[str, Any]:
    """Return one of /status' peer_problems."""
    return {
        "address": where or address(node_id),
        "node": node_id if by == "here" else None,
        "code": code,
        "by": by,
        "reason": f"because of the {code}",
        "age": 1.0,
    }


TWO_LEFT = (line(1, age=0.0), line(2), gone(3))
"""The report of node 1 when node 3 has gone."""


def findings(
    results: Sequence[ProbeResult],
    earlier: Sequence[ProbeResult] | None = None,
    processes: dict[str, Process] | None = None,
) -> list[Finding]:
    """Return the findings for ``results``."""
    before = None if earlier is None else ClusterView(list(earlier))
    process = (processes or {}).get
    return diagnose(ClusterView(list(results), earlier=before, process=process))


def kinds(*results: ProbeResult, **more: Any) -> list[str]:
    """Return the kinds of findings, the most urgent first."""
    return [each.kind for each in findings(results, **more)]
