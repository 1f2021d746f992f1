"""The metrics for the progress and the problems of rings."""

from collections.abc import Iterator, Sequence

from attrs import define
from prometheus_client.core import GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from uring.core.diagnosis.ring_backups import find_failing_backups
from uring.core.diagnosis.ring_orders import orders_in
from uring.core.engine.interface import Engine
from uring.core.named_rings.summary import Summary, read_summaries
from uring.core.recipes.partitions import count_in
from uring.core.recipes.problems import ProcessProblems, ring_suffix
from uring.core.recipes.rings.fields import RESERVED_NAME
from uring.errors import UringError
from uring.request_handlers.job_summary.all_jobs import token_prefixes
from uring.server.api.rest.metrics import FEW_JOBS, by_label

_GAUGES = {
    "vnodes": "Size of a named ring",
    "vnodes_pending": "Vnodes that still have to move",
    "vnodes_down": "Vnodes whose worker has exited",
    "vnodes_missing": "Vnodes whose worker lacks their data, or cannot load it from the backup",
    "vnodes_suspended": "Vnodes that wait for a recovery",
    "copies_kept": "Copies of vnodes that workers keep until an admin discards them",
    "workers": "Running workers",
    "workers_stuck": "Workers with a stuck handoff, including dead targets",
    "backups_failing": "Running workers whose backup is overdue, missing, refused or elsewhere",
}


@define(eq=False)
class RingCollector(Collector):
    rings: Sequence[Summary] = ()
    processes: Sequence[ProcessProblems] = ()
    left_out: int | None = None
    """The number of rings that could not be read, or None if this node does not export rings."""

    @property
    def is_large(self) -> bool:
        return len(self.rings) > FEW_JOBS

    def collect(self) -> Iterator[Metric]:
        rings = {each["name"]: _measure(each) for each in self.rings}
        # A RingMember reports nothing but stuck handoffs.
        subjects = {report.subject for each in self.processes for report in each.reports}
        if stuck := sum(each.endswith(ring_suffix(RESERVED_NAME)) for each in subjects):
            rings[RESERVED_NAME] = {"workers_stuck": stuck}
        for gauge, text in _GAUGES.items():
            values = {name: each[gauge] for name, each in rings.items() if gauge in each}
            yield by_label(f"ring_{gauge}", text, "name", values)
        yield self._backup_ages()
        text = "Rings that cannot be read; 1 if their number is unknown"
        yield GaugeMetricFamily("uring_rings_left_out", text, self.left_out)

    def _backup_ages(self) -> Metric:
        text = "Age of the oldest backup of a worker's vnodes; no series if it is unknown"
        ages = GaugeMetricFamily("uring_ring_backup_age_seconds", text, labels=["name", "worker"])
        for ring in self.rings:
            for worker in ring["workers"]:
                if (backup := worker["backup"]) is not None and backup["age"] is not None:
                    ages.add_metric([ring["name"], worker["name"]], backup["age"])
        return ages


def _measure(ring: Summary) -> dict[str, int]:
    workers = ring["workers"]
    down = {each["name"] for each in workers if not each["alive"]}
    waiting = sum(it["vnodes"] for it in orders_in(ring, "waiting") if it["worker"] not in down)
    values = {
        "vnodes": ring["size"],
        "vnodes_pending": ring["pending"],
        "vnodes_down": sum(each["vnodes"] for each in workers if not each["alive"]),
        "vnodes_missing": sum(each["missing"] for each in workers) + waiting,
        "vnodes_suspended": ring["suspended"],
        "copies_kept": sum(count_in(each["kept"] + each["replaced"]) for each in workers),
        "workers": sum(each["alive"] for each in workers),
    }
    # Reports that could not be read must not look like an absence of problems.
    if ring["stuck"] or not ring["unchecked"]:
        values["workers_stuck"] = len({each["worker"] for each in ring["stuck"]})
    failing = find_failing_backups(ring)
    if failing or (any(each["backup"] for each in workers) and not ring["unchecked"]):
        values["backups_failing"] = len(failing)
    return values


async def collect_rings(engine: Engine, processes: Sequence[ProcessProblems]) -> RingCollector:
    """Measure the rings with the client's permissions, and without waiting for a leader."""
    if engine.status()["role"] not in ("Leader", "Gateway"):
        return RingCollector()
    if not engine.is_current() or token_prefixes(engine):  # no prefix covers a ring
        return RingCollector(left_out=1)
    try:
        rings = await read_summaries(engine, stale=True)
    except UringError:
        return RingCollector(left_out=1)
    intact = [each for each in rings if not each["error"]]
    return RingCollector(intact, processes, len(rings) - len(intact))
