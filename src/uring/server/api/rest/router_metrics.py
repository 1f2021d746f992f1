"""The metrics for the workers of routers."""

from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence

from attrs import define
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from uring.core.diagnosis.routing_figures import Figures, by_worker, combine
from uring.core.engine.interface import Engine
from uring.core.named_rings.summary import Summary as RingSummary
from uring.core.routers.summary import Summary, read_all
from uring.errors import UringError
from uring.request_handlers.job_summary.all_jobs import token_prefixes
from uring.server.api.rest.metrics import FEW_JOBS, by_label


@define(eq=False)
class RouterCollector(Collector):
    routers: Sequence[Summary] = ()
    left_out: int | None = None
    """1 if something could not be read, or None if this node does not export routers."""
    rings: Sequence[RingSummary] = ()

    @property
    def is_large(self) -> bool:
        in_rings = sum(len(each["workers"]) for each in self.rings if each["routing"])
        return in_rings + sum(len(each["workers"]) for each in self.routers) > FEW_JOBS

    def collect(self) -> Iterator[Metric]:
        workers = {each["name"]: len(each["workers"]) for each in self.routers}
        yield by_label("router_workers", "Running workers of a router", "name", workers)
        draining = {
            each["name"]: sum(worker["drain_left"] is not None for worker in each["workers"])
            for each in self.routers
        }
        yield by_label("router_workers_draining", "Draining workers of a router", "name", draining)
        # Two workers can have the same process name, and a series must not occur twice.
        keys = Counter[tuple[str, str]]()
        limits = Counter[tuple[str, str]]()
        for router in self.routers:
            for worker in router["workers"]:
                if not worker["max_keys"]:  # an alert would take a SessionRouter for full
                    continue
                labels = router["name"], worker["process"]
                limits[labels] += worker["max_keys"]
                if worker["keys"] is not None:
                    keys[labels] += worker["keys"]
        yield _by_worker("router_keys", "Keys that a Router's worker owns", keys)
        yield _by_worker("router_keys_max", "A worker's max_keys", limits)
        yield from self._reported()
        text = "1 if some routers, workers or reports could not be read"
        yield GaugeMetricFamily("uring_routers_left_out", text, self.left_out)

    def _reported(self) -> Iterator[Metric]:
        # A ring can also have the same name as a router.
        series: dict[tuple[str, str], list[Figures]] = defaultdict(list)
        for summaries in (self.routers, self.rings):
            for summary in summaries:
                for worker, figures in by_worker(summary):
                    if figures is not None:
                        series[summary["name"], worker].append(figures)
        requests = _counter("requests", "Requests and sockets that a worker has received", "route")
        interrupted = _counter("interrupted_calls", "Calls that a worker has interrupted")
        lost = _counter(
            "lost_sessions", "Sessions that started again because their process was gone"
        )
        text = "The longest stall of a worker's event loop in about the last minute"
        stall = GaugeMetricFamily("uring_router_stall_seconds", text, labels=["name", "worker"])
        for labels, namesakes in series.items():
            total = combine(namesakes)
            for route, count in total["requests"].items():
                requests.add_metric([*labels, route], count)
            interrupted.add_metric(labels, total["interrupted"])
            lost.add_metric(labels, total["lost_sessions"])
            stall.add_metric(labels, total["stall"])
        yield from (requests, interrupted, lost, stall)


def _counter(name: str, text: str, *labels: str) -> CounterMetricFamily:
    return CounterMetricFamily(f"uring_router_{name}", text, labels=["name", "worker", *labels])


def _by_worker(name: str, text: str, values: Counter[tuple[str, str]]) -> Metric:
    family = GaugeMetricFamily(f"uring_{name}", text, labels=["name", "worker"])
    for labels, value in values.items():
        family.add_metric(labels, value)
    return family


async def collect_routers(engine: Engine, rings: Sequence[RingSummary]) -> RouterCollector:
    """Measure the routers with the client's permissions, and without waiting for a leader."""
    if engine.status()["role"] not in ("Leader", "Gateway"):
        return RouterCollector()
    if not engine.is_current():
        return RouterCollector(left_out=1)
    try:
        routers, is_complete = await read_all(engine, token_prefixes(engine), stale=True)
    except UringError:
        return RouterCollector(left_out=1, rings=rings)
    is_complete &= not any(it["routing_unchecked"] for each in (routers, rings) for it in each)
    return RouterCollector(routers, int(not is_complete), rings)
