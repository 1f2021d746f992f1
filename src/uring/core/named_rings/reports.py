"""Reads the workers' status reports: their stuck work, their backups and their request counts."""

from collections import defaultdict
from collections.abc import Sequence

from attrs import Factory, define

from uring.core.engine.interface import Engine
from uring.core.engine.requests import read
from uring.core.keyspace.ranges import prefix_range
from uring.core.recipes import problems
from uring.core.recipes.rings.state import RingState
from uring.core.recipes.routers import ring_reports_prefix
from uring.core.recipes.worker_reports import WorkerReport
from uring.core.routers.reports import ReportFolder, read_folders
from uring.errors import UringError


@define
class Reports:
    texts: dict[str, list[str]] = Factory(lambda: defaultdict(list))
    """The messages in which workers report stuck work, by the name of what is stuck."""
    folders: dict[str, ReportFolder] = Factory(dict)
    """The workers' status reports by the ring's name, for each ring that has running workers."""
    unchecked: str = ""
    """Why some reports of stuck work could not be read, or "" if all were read."""

    def of_worker(self, state: RingState, worker: str) -> WorkerReport | None:
        process = state.processes.get(worker)
        return self.folders[state.name].by_lease.get(process.lease) if process else None


async def read_reports(engine: Engine, states: Sequence[RingState]) -> Reports:
    rings = [each.name for each in states if each.processes]
    folders = await read_folders(engine, map(ring_reports_prefix, rings))
    reports = Reports(folders=dict(zip(rings, folders, strict=True)))
    try:
        if states:
            await _read_problems(engine, reports)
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
