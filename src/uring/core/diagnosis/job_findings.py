"""Runs all checks of jobs.  The doctor and the metrics share it, so no finding lacks a metric."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from attrs import evolve
from msgspec.structs import replace

from uring.core.diagnosis.cluster_view import ProbeResult
from uring.core.diagnosis.findings import Finding, Kind, ordered
from uring.core.diagnosis.jobs import check_calls, check_processes, check_schedules, check_timers
from uring.core.diagnosis.named_rings import check_named_ring, ring_notices
from uring.core.diagnosis.partitions_and_rings import (
    check_assignments,
    check_partitions,
    check_ring_nodes,
)
from uring.core.diagnosis.routers import routing_notices, unread_notices
from uring.core.recipes.problems import ProcessProblems, ring_worker_subject

type Views = Sequence[Mapping[str, Any]]


class CheckedJob(NamedTuple):
    type: str
    name: str
    findings: Iterator[Finding]


def check_jobs(
    schedules: Views, timers: Views, assignments: Views, partitions: Views
) -> Iterator[CheckedJob]:
    for each in schedules:
        yield CheckedJob("schedule", each["name"], check_schedules([each]))
    for each in timers:
        yield CheckedJob("timers", each["name"], check_timers([each]))
        yield CheckedJob("on_give_up", each["name"], check_calls(each))
    started = {each["name"] for each in partitions}
    for each in assignments:
        yield CheckedJob("assignments", each["name"], check_assignments(each, started))
    for each in partitions:
        yield CheckedJob("partitions", each["name"], check_partitions(each))


def check_work(results: Sequence[ProbeResult]) -> Iterator[Finding]:
    """Yield findings about schedules, timers, assignments, partitions and rings."""
    for result in results:
        # These come first, so that they replace the general findings about the same reports.
        for each in result.rings:
            for finding in check_named_ring(each):
                yield _with_other_reports(finding, result.processes)
        yield from check_processes(_without_failed_loads(result))
        jobs = check_jobs(result.schedules, result.timers, result.assignments, result.partitions)
        for job in jobs:
            yield from job.findings
        yield from check_ring_nodes(result.ring_nodes)


def _without_failed_loads(result: ProbeResult) -> Iterator[ProcessProblems]:
    """Leave out the reports that a finding about waiting vnodes already has as its cause."""
    explained = {
        (ring_worker_subject(ring["name"], order["worker"]), order["cause"])
        for ring in result.rings
        for order in ring["orders"]
    }
    for process in result.processes:
        others = (it for it in process.reports if (it.subject, it.text) not in explained)
        yield replace(process, reports=tuple(others))


def _with_other_reports(finding: Finding, processes: Iterable[ProcessProblems]) -> Finding:
    """Add a stuck worker's other problems, such as a failing lifespan, to the one finding on it."""
    if finding.kind is not Kind.NO_PROGRESS:
        return finding
    others = dict.fromkeys(
        report.text
        for each in processes
        for report in each.reports
        if report.subject == finding.subject and not (report.topic or report.is_stuck)
    )
    return evolve(finding, evidence=(*finding.evidence, *others))


def work_notices(results: Sequence[ProbeResult]) -> list[Finding]:
    """Return the advice that does not make the cluster unhealthy."""
    notices: list[Finding] = []
    unread: list[str] = []
    for result in results:
        for ring in result.rings:
            notices += (*ring_notices(ring), *routing_notices("ring", ring))
        for router in result.routers:
            notices += routing_notices("router", router)
        unread.append(result.routers_unchecked)
        unread += (each.get("routing_unchecked", "") for each in (*result.routers, *result.rings))
    return ordered([*notices, *unread_notices(unread)])
