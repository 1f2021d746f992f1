"""Reads what the workers of named rings report about their stuck work and their backups."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence

from attrs import Factory, define

from uring.core.engine.interface import Engine
from uring.core.engine.requests import read
from uring.core.keyspace.ranges import prefix_range
from uring.core.recipes import problems
from uring.core.recipes.rings import RingState
from uring.core.recipes.routers import ring_reports_prefix
from uring.core.recipes.worker_reports import BackupReport, WorkerReport
from uring.errors import UringError
from uring.utils.batching import batched

REPORTS_MAX = 2000
_REPORTS_BYTES = 1 << 20
_RINGS_PER_READ = 20


@define
class Reports:
    texts: dict[str, list[str]] = Factory(lambda: defaultdict(list))
    """The stuck work, by the subject of its report."""
    backups: dict[tuple[str, int], BackupReport] = Factory(dict)
    """The backups, by ring and lease."""
    unchecked: str = ""


async def read_reports(engine: Engine, states: Sequence[RingState]) -> Reports:
    reports = Reports()
    try:
        if states:
            await _read_problems(engine, reports)
        rings = [each.name for each in states if each.record.hold and each.processes]
        for batch in batched(rings, _RINGS_PER_READ):
            await _read_backups(engine, batch, reports)
    except UringError as error:  # a token with prefixes may read the rings, but not these keys
        reports.unchecked = str(error)
    return reports


async def _read_problems(engine: Engine, reports: Reports) -> None:
    query = prefix_range(problems.PREFIX, limit=problems.PROCESSES_MAX)
    (found,) = await read(engine, query, stale=True)
    for process in filter(None, map(problems.ProcessProblems.of, found.items)):
        for report in process.reports:
            if report.is_stuck:
                reports.texts[report.subject].append(report.text[: problems.TEXT_LENGTH])
    if found.more:
        reports.unchecked = f"only the reports of {problems.PROCESSES_MAX} processes were read"


async def _read_backups(engine: Engine, rings: Sequence[str], reports: Reports) -> None:
    queries = (
        prefix_range(ring_reports_prefix(ring), limit=REPORTS_MAX, size=_REPORTS_BYTES)
        for ring in rings
    )
    for ring, found in zip(rings, await read(engine, *queries, stale=True), strict=True):
        for item in found.items:
            if (report := WorkerReport.of(item)) is not None and report.backup is not None:
                reports.backups[ring, item.lease] = report.backup
        if found.more:
            reports.unchecked = f"the ring {ring!r} has more reports than can be read"
