"""Summarizes named rings for operators: who holds which vnodes, what moves, and what is stuck."""

import time
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from typing import Any, Literal, NamedTuple, TypedDict

from uring.core.diagnosis.findings import Finding
from uring.core.diagnosis.named_rings import check_named_ring, ring_notices
from uring.core.diagnosis.routers import routing_notices
from uring.core.diagnosis.routing_figures import (
    FEW_WORKERS,
    TotalFigures,
    WorkerFigures,
    total_figures,
    worker_figures,
)
from uring.core.engine.interface import Engine
from uring.core.engine.requests import compute
from uring.core.named_rings.reports import Reports, read_reports
from uring.core.named_rings.store import NamedRing, read_all
from uring.core.recipes import problems
from uring.core.recipes.partitions import count_in
from uring.core.recipes.rings.advice import ring_command
from uring.core.recipes.rings.orders import LOAD_PROBLEM
from uring.core.recipes.rings.record import Member
from uring.core.recipes.rings.state import RingState
from uring.core.recipes.worker_reports import BackupReport
from uring.errors import Conflict

type Ranges = list[list[int]]
FEW_ENTRIES = 500
"""How many workers plus vnode ranges the rings can have before a thread must summarize them."""


class ConflictSummary(TypedDict):
    text: str
    steps: list[str]


class BackupSummary(TypedDict):
    id: str
    """The backup's ID, or "" while the worker cannot use the backup."""
    age: float | None
    """The age in seconds of the least recent vnode backup, or None if any vnode's is unknown."""
    interval: float
    failing: bool
    cause: str
    damage: str
    locked: str
    local: bool
    bucket: str
    unprunable: str
    notice: str
    conflict: ConflictSummary | None


class WorkerSummary(TypedDict):
    name: str
    weight: int
    alive: bool
    vnodes: int
    missing: int
    """How many of its vnodes have neither their data nor an order to load it."""
    value: str
    ranges: Ranges
    target: int
    kept: Ranges
    replaced: Ranges
    """The vnodes for which this worker has replaced files.  They are known even if it is down."""
    can_load: bool
    backup: BackupSummary | None
    """The state of its file backup, or None unless the worker is running, and reports one."""
    lacks_backup: bool
    """Whether the worker is running, and reports a ``FolderStorage`` without a backup."""
    routing: WorkerFigures | None
    """The worker's request statistics, or None unless it is running a ``RingRouter``."""


class Move(TypedDict):
    """Vnodes that still have to move.  The source or target is None if there is no such worker."""

    source: str | None
    target: str | None
    vnodes: int
    ranges: Ranges


class OrderSummary(TypedDict):
    """A group of vnodes that nobody serves until one worker has loaded them from the backup."""

    worker: str | None
    rollback: bool
    state: Literal["loading", "waiting"]
    cause: str
    """Why the load cannot proceed, if ``state`` is "waiting"."""
    vnodes: int
    ranges: Ranges


class Stuck(TypedDict):
    """Why a worker makes no progress.  ``text`` continues a sentence that begins with its name."""

    worker: str
    text: str


class ForeignSummary(TypedDict):
    """A directory that was refused because it last joined another cluster, at ``endpoint``."""

    worker: str
    id: str
    endpoint: str
    accepted: bool


class Summary(TypedDict):
    """One ring in the response of GET /rings."""

    name: str
    size: int
    hold: bool
    format: int
    suspended: int
    disputed: int
    cause: str
    pending: int
    leftovers: int
    settled: bool
    workers: list[WorkerSummary]
    moves: list[Move]
    orders: list[OrderSummary]
    foreign: list[ForeignSummary]
    stuck: list[Stuck]
    unchecked: str
    """Why this summary may lack some reports of stuck work or of backups, or "" if it has all."""
    routing: TotalFigures | None
    routing_unchecked: str
    """Why the request statistics may leave out some workers, or "" if they include all."""
    error: str
    findings: list[dict[str, Any]]
    notices: list[dict[str, Any]]


class CheckedRing(NamedTuple):
    summary: Summary
    findings: list[Finding]
    notices: list[Finding]
    """The ring's minor warnings for a node's log.  Those about routed requests are left out."""


async def read_summaries(
    engine: Engine, stale: bool = False, name: str | None = None
) -> list[Summary]:
    return [each.summary for each in await check_rings(engine, stale, name)]


async def check_rings(
    engine: Engine, stale: bool = False, name: str | None = None
) -> list[CheckedRing]:
    """Summarize and check each named ring, or only the ring ``name``.

    A damaged ring has an "error" and no vnodes, but if it is requested by name, Conflict is raised.
    """
    damaged: list[Summary] = []
    if name is not None:
        states = [await NamedRing(engine, name).read(stale)]
    else:
        states, errors = await read_all(engine, stale)
        damaged = [_damaged(*each) for each in errors.items()]
    reports = await read_reports(engine, states)

    def summarize() -> list[CheckedRing]:
        summaries = [*(_summarize_safely(each, reports) for each in states), *damaged]
        return list(map(_check, sorted(summaries, key=lambda each: each["name"])))

    entries = sum(len(each.record.runs) + len(each.record.members) for each in states)
    reporting = sum(len(each.by_lease) for each in reports.folders.values())
    found = await compute(engine, summarize, entries > FEW_ENTRIES or reporting > FEW_WORKERS)
    if name is not None and (error := found[0].summary["error"]):
        raise Conflict(error)
    return found


def _check(summary: Summary) -> CheckedRing:
    """Diagnose a ring, and add the findings, notices and request totals to its ``summary``."""
    findings = list(check_named_ring(summary))
    notices = list(ring_notices(summary))
    summary["findings"] = [each.json() for each in findings]
    summary["notices"] = [each.json() for each in (*notices, *routing_notices("ring", summary))]
    summary["routing"] = total_figures(summary)
    return CheckedRing(summary, findings, notices)


def _summarize_safely(state: RingState, reports: Reports) -> Summary:
    try:
        return _summarize(state, reports)
    except (LookupError, ValueError) as error:  # the keys decode, but contradict each other
        return _damaged(state.name, f"the keys of the ring {state.name!r} are damaged: {error}")


def _summarize(state: RingState, reports: Reports) -> Summary:
    held: dict[int, Ranges] = defaultdict(list)
    moving: dict[tuple[int, int], Ranges] = defaultdict(list)
    kept: dict[int, Ranges] = defaultdict(list)
    targets: Counter[int] = Counter()
    size = 0
    for length, vnode in state.record.runs:
        _extend(held[vnode.owner], size, length)
        targets[vnode.target] += length
        for copy in vnode.copies:
            if copy.status == "kept":
                _extend(kept[copy.slot], size, length)
        if vnode.is_pending:
            _extend(moving[vnode.owner, vnode.target], size, length)
        size += length
    moves: list[Move] = [
        {
            "source": state.names.get(source),
            "target": state.names.get(target),
            "vnodes": count_in(ranges),
            "ranges": ranges,
        }
        for (source, target), ranges in moving.items()
    ]
    unread = reports.folders[state.name].unchecked if state.processes else ""
    return {
        "name": state.name,
        "size": size,
        "hold": state.record.hold,
        "format": state.record.format,
        "suspended": state.suspended,
        "disputed": state.disputed,
        "cause": state.record.cause,
        "pending": state.pending,
        "leftovers": state.leftovers,
        "settled": state.is_settled,
        "workers": [
            _worker(state, it, held[it.slot], targets[it.slot], kept[it.slot], reports)
            for it in state.record.members
        ],
        "moves": moves,
        "orders": list(_orders(state, reports)),
        "foreign": list(_foreign(state)),
        "stuck": list(_stuck(state, moves, reports)),
        # Only a ring with hold can have a backup.
        "unchecked": reports.unchecked or (unread if state.record.hold else ""),
        "routing": None,
        "routing_unchecked": unread,
        "error": "",
        "findings": [],
        "notices": [],
    }


def _extend(ranges: Ranges, first: int, length: int) -> None:
    if ranges and ranges[-1][1] == first - 1:
        ranges[-1][1] += length
    else:
        ranges.append([first, first + length - 1])


def _worker(
    state: RingState, member: Member, ranges: Ranges, target: int, kept: Ranges, reports: Reports
) -> WorkerSummary:
    name = member.name
    process = state.processes.get(name)
    report = reports.of_worker(state, name)
    replaced: Ranges = []
    for number in member.replaced_vnodes(process):
        _extend(replaced, number, 1)
    return {
        "name": name,
        "weight": member.weight,
        "alive": process is not None,
        "vnodes": count_in(ranges),
        "missing": sum(it not in state.orders for it in state.missing(name)) if process else 0,
        "value": process.value if process else "",
        "ranges": ranges,
        "target": target,
        "kept": kept,
        "replaced": replaced,
        "can_load": process is not None and process.can_load,
        "backup": _backup(report.backup if report and state.record.hold else None),
        "lacks_backup": report is not None and report.lacks_backup,
        "routing": worker_figures(report, time.time()),
    }


def _backup(report: BackupReport | None) -> BackupSummary | None:
    if report is None:
        return None
    now = time.time()
    conflict = report.conflict
    return {
        "id": report.id,
        "age": round(report.age_at(now), 1) if report.is_known else None,
        "interval": report.interval,
        "failing": report.is_failing(now),
        "cause": report.cause,
        "damage": report.damage,
        "locked": report.locked,
        "local": report.is_local,
        "bucket": report.bucket,
        "unprunable": report.unprunable,
        "notice": report.notice,
        "conflict": None
        if conflict is None
        else {"text": conflict.text, "steps": [*conflict.steps]},
    }


def _foreign(state: RingState) -> Iterator[ForeignSummary]:
    for each in state.record.foreign:
        if each.status != "dismissed":
            yield {
                "worker": each.worker,
                "id": each.id,
                "endpoint": each.endpoint,
                "accepted": each.status == "accepted",
            }


def _orders(state: RingState, reports: Reports) -> Iterator[OrderSummary]:
    if not state.orders:
        return
    waiting = set(state.waiting)
    groups: dict[tuple[str | None, bool, bool], Ranges] = defaultdict(list)
    for number, order in state.orders.items():
        name = state.names.get(state.vnodes[number].owner)
        _extend(groups[name, order.kind == "rollback", number in waiting], number, 1)
    for (name, is_rollback, is_waiting), ranges in groups.items():
        yield {
            "worker": name,
            "rollback": is_rollback,
            "state": "waiting" if is_waiting else "loading",
            "cause": _why_waiting(state, name, reports) if is_waiting else "",
            "vnodes": count_in(ranges),
            "ranges": ranges,
        }


def _why_waiting(state: RingState, name: str | None, reports: Reports) -> str:
    if name is None:
        return "no worker is available"
    if name not in state.processes:
        return "the worker's process has exited"
    if not state.processes[name].can_load:
        return "the worker has no backup="
    texts = reports.texts.get(problems.ring_worker_subject(state.name, name), ())
    causes = (text for text in texts if text.startswith(LOAD_PROBLEM))
    return next(causes, "the load has failed, and the worker's log says why")


def _stuck(state: RingState, moves: Sequence[Move], reports: Reports) -> Iterator[Stuck]:
    targets = {move["target"] for move in moves}
    stranded = {move["source"] for move in moves if move["target"] is None}
    blocked = {
        vnode.target
        for _, vnode in state.record.runs
        for each in vnode.copies
        if (each.slot, each.status) == (vnode.target, "kept") and vnode.owner != vnode.target
    }
    for name, member in state.members.items():
        if name in state.processes:
            if member.slot in blocked and not state.suspended:
                command = ring_command("discard", state.name, name)
                text = f"cannot receive the vnodes of which it keeps a copy; see: {command}"
                yield {"worker": name, "text": text}
            subject = problems.ring_worker_subject(state.name, name)
            for text in dict.fromkeys(reports.texts.get(subject, ())):
                yield {"worker": name, "text": text}
            if name in stranded:
                yield {"worker": name, "text": "cannot leave until another worker joins"}
        elif name in targets:
            yield {"worker": name, "text": "cannot receive vnodes, because its process has exited"}


def _damaged(name: str, error: str) -> Summary:
    return {
        "name": name,
        "size": 0,
        "hold": True,
        "format": 0,
        "suspended": 0,
        "disputed": 0,
        "cause": "",
        "pending": 0,
        "leftovers": 0,
        "settled": False,
        "workers": [],
        "moves": [],
        "orders": [],
        "foreign": [],
        "stuck": [],
        "unchecked": "",
        "routing": None,
        "routing_unchecked": "",
        "error": error,
        "findings": [],
        "notices": [],
    }
