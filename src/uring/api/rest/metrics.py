"""GET /metrics: metrics for Prometheus.  Every series exists from the start of the node."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import accumulate
from typing import Any

from attrs import define
from prometheus_client import CollectorRegistry, GCCollector, ProcessCollector, core
from prometheus_client.registry import Collector

from uring.engine.interface import Engine
from uring.engine.metrics import Histogram
from uring.recipes.schedules.views import OVERDUE_SECONDS

CONTENT_TYPE = b"text/plain; version=0.0.4; charset=utf-8"

ROLES = ("Leader", "Follower", "Candidate", "PreCandidate", "Learner")
CODES = (200, 201, 400, 403, 404, 409, 412, 413, 421, 500, 503, 504, 507)
"""Status codes that have a series from the start."""

_HISTOGRAMS = {
    "log_write": ("log_write_seconds", "Writing and syncing one batch of the log"),
    "batch_entries": ("log_batch_entries", "Entries in one synced batch of the log"),
    "commit": ("commit_seconds", "From proposing a batch of this node's clients to applying it"),
    "apply": ("apply_seconds", "Applying committed entries, in one reactor turn"),
    "reactor_delay": ("reactor_delay_seconds", "How late the reactor was with its tick"),
}
_COUNTERS = {
    "commands": ("commands_applied", "Commands applied, from the clients of all nodes"),
    "entries": ("entries_applied", "Log entries applied"),
    "leader_changes": ("leader_changes", "Times that this node saw another leader, or none"),
    "journal_waits": ("journal_waits", "Writes of the log that had to wait for a flush"),
    "messages": ("websocket_messages", "WebSocket messages received"),
    "backups": ("backups", "Periodic backups that are complete"),
    "backup_failures": ("backup_failures", "Periodic backups that failed"),
}
_PARTITION_DETAILS = {
    "partitions_paused": "Partitions that an operator has paused",
    "partitions_set_aside": "Partitions that are set aside because they end their workers",
    "partitions_too_heavy": "Partitions with more load than a worker should have",
    "partition_workers_drained": "Workers that are drained",
    "partition_workers_on_probation": "Workers that get no partitions yet because they crashed",
    "partition_imbalance": "The load of the fullest worker, relative to the best that is possible",
}
_SCHEDULES = {
    "overdue": ("schedule_overdue_seconds", "How late a run is that has not started, or 0"),
    "failed": ("schedule_failed", "Whether the last run has failed"),
    "crashes": ("schedule_crashes", "Attempts in a row in which the process has ended"),
    "hanging": ("schedule_hanging", "Whether a run has passed its time limit, or blocks the next"),
    "paused": ("schedule_paused", "Whether a schedule is paused"),
    "processes": ("schedule_processes", "Processes that run a schedule"),
}
_TIMERS = {
    "waiting": ("timers_waiting", "Timers that wait for their due time"),
    "late": ("timers_late", f"Timers that should have started at least {OVERDUE_SECONDS} s ago"),
    "overdue": ("timers_overdue_seconds", "How late the first late timer is, or 0"),
    "running": ("timers_running", "Timers whose job is running"),
    "longest_run": ("timers_longest_run_seconds", "How long the oldest running job has lasted"),
    "failed": ("timers_failed", "Timers whose last attempt has failed"),
    "crashing": ("timers_crashing", "Timers whose process has ended in several attempts in a row"),
    "hanging": ("timers_hanging", "Timers that have passed their time limit, or block a next run"),
    "workers": ("timers_workers", "Workers that run a set of timers"),
}
_GAUGES = {
    "term": "The node's term",
    "last_index": "The last entry of the log",
    "first_index": "The first entry that the log still has",
    "commit_index": "The last entry known to be committed",
    "applied_index": "The last entry applied",
    "log_bytes": "Bytes of the entries that the log keeps",
    "journal_bytes": "Bytes of the journal since the last flush of the database",
    "database_bytes": "Bytes of the tables and of the value log of the database",
    "waiting_commands": "Commands without an answer yet",
    "waiting_bytes": "Bytes of the commands without an answer yet",
    "waiting_reads": "Linearizable reads without an answer yet",
    "leases": "Leases whose time this node measures, as the leader",
    "cluster_version": "The cluster version, as far as this node has applied the log",
    "cluster_version_supported": "The highest cluster version that this node's program supports",
    "feature_level": "The earlier name of uring_cluster_version",
    "feature_level_supported": "The earlier name of uring_cluster_version_supported",
    "backup_last_timestamp_seconds": "When the newest periodic backup was taken, or 0",
    "backup_last_bytes": "The size of the newest periodic backup",
    "backup_last_duration_seconds": "How long the last backup of this process has taken",
    "backup_interval_seconds": "The time between periodic backups, or 0 without --backup-dir",
    "backup_foreign_clusters": "Unrelated clusters that have backups in --backup-dir",
    "disk_free_bytes": "Bytes left where the data is; -1 if unknown",
    "uptime_seconds": "Seconds since the node started",
    "connections": "Connections of HTTP clients",
    "websockets": "Connections of WebSocket clients",
    "reactor_delay_max_seconds": "The longest delay of the reactor since the start",
}


@define(eq=False)
class NodeCollector(Collector):
    engine: Engine
    counts: Callable[[], tuple[int, int]]
    bounds: Mapping[str, float]

    def collect(self) -> Iterator[core.Metric]:
        status, gauges = self.engine.status(), self.engine.gauges()
        gauges["connections"], gauges["websockets"] = self.counts()
        yield core.InfoMetricFamily(
            "uring", "The version of the node", {"version": str(status["version"])}
        )
        for name, text in _GAUGES.items():
            yield _gauge(name, text, gauges.get(name, status.get(name, 0)))
        roles = {role: int(role == status["role"]) for role in ROLES}
        yield _labelled("role", "1 for the role that the node has", "role", roles)
        yield _gauge("has_leader", "Whether the node knows a leader", status["leader"] is not None)
        yield _gauge("faults", "Faults that /status lists", len(status["faults"]))
        yield _labelled("limit", "The limits that --limit sets", "name", self.bounds)
        text, ends = "When a file of certificates expires", self.engine.measures.certificates
        yield _labelled("certificate_expiry_timestamp_seconds", text, "file", ends)
        yield from self._measures()
        yield from self._peers()
        yield from self._partitions()

    def _partitions(self) -> Iterator[core.Metric]:
        vnodes = self.engine.measures.unserved_vnodes
        yield _gauge("ring_vnodes_unserved", "Vnodes of the ring whose worker has ended", vnodes)
        found = self.engine.measures.partitions
        texts = {
            "partitions": "The number of partitions",
            "partition_workers": "Workers that share partitions",
            "partitions_unserved": "Partitions that nobody serves, for any reason",
        }
        for place, (name, text) in enumerate(texts.items()):
            yield _labelled(name, text, "name", {key: found[key][place] for key in sorted(found)})
        details = sorted(self.engine.measures.partition_details.items())
        for name, text in _PARTITION_DETAILS.items():
            values = {key: each[name] for key, each in details if name in each}
            yield _labelled(name, text, "name", values)
        crashes = self.engine.measures.partition_crashes
        text, counter = "Crashes of workers that this leader has seen", core.CounterMetricFamily
        yield _labelled("partition_worker_crashes", text, "name", crashes, counter)
        text = "Partitions that this leader has moved"
        moves = counter("uring_partition_moves", text, labels=["name", "reason"])
        for labels, number in sorted(self.engine.measures.partition_moves.items()):
            moves.add_metric(labels, number)
        yield moves

    def _measures(self) -> Iterator[core.Metric]:
        measures = self.engine.measures
        for field, (name, text) in _COUNTERS.items():
            yield core.CounterMetricFamily(f"uring_{name}", text, getattr(measures, field))
        for field, (name, text) in _HISTOGRAMS.items():
            yield _histogram(name, text, getattr(measures, field))
        answers = {
            str(code): measures.answers[code] for code in sorted({*CODES, *measures.answers})
        }
        kind = core.CounterMetricFamily
        yield _labelled("http_answers", "HTTP responses, by status", "code", answers, kind)

    def _peers(self) -> Iterator[core.Metric]:
        peers = {str(peer["id"]): peer for peer in self.engine.cluster()[: 64 + 1]}

        def labelled(name: str, text: str, key: str, unit: float = 1) -> core.Metric:
            values = {peer_id: peer.get(key, 0) * unit for peer_id, peer in peers.items()}
            return _labelled(f"peer_{name}", text, "id", values)

        yield labelled("connected", "Whether a peer is connected", "connected")
        text = "The last entry that a peer has reported as applied"
        yield labelled("applied_index", text, "applied_index")
        text = "The last round trip to a peer"
        yield labelled("round_trip_seconds", text, "round_trip_ms", 0.001)


@define(eq=False)
class JobCollector(Collector):
    """The metrics of the answers to GET /schedules and GET /timers."""

    schedules: Sequence[Mapping[str, Any]]
    timers: Sequence[Mapping[str, Any]]

    def collect(self) -> Iterator[core.Metric]:
        schedules = [
            {**each, "failed": bool(each["last"] and each["last"]["error"])}
            for each in self.schedules
        ]
        for metrics, found in ((_SCHEDULES, schedules), (_TIMERS, self.timers)):
            for field, (name, text) in metrics.items():
                yield _labelled(name, text, "name", {each["name"]: each[field] for each in found})


def _gauge(name: str, text: str, value: float) -> core.Metric:
    return core.GaugeMetricFamily(f"uring_{name}", text, value)


def _labelled(
    name: str,
    text: str,
    label: str,
    values: Mapping[str, float],
    kind: Any = core.GaugeMetricFamily,
) -> core.Metric:
    family = kind(f"uring_{name}", text, labels=[label])
    for value, number in values.items():
        family.add_metric([value], number)
    return family  # type: ignore[no-any-return]


def _histogram(name: str, text: str, histogram: Histogram) -> core.Metric:
    family = core.HistogramMetricFamily(f"uring_{name}", text)
    bounds = [*(f"{bound:g}" for bound in histogram.bounds), "+Inf"]
    buckets = list(zip(bounds, accumulate(histogram.counts), strict=True))
    family.add_metric([], buckets, histogram.total)
    return family


def make_registry(
    engine: Engine, counts: Callable[[], tuple[int, int]], bounds: Mapping[str, float]
) -> CollectorRegistry:
    """Return the metrics of the node, its process and its garbage collector."""
    registry = CollectorRegistry(auto_describe=False)
    registry.register(NodeCollector(engine, counts, bounds))
    ProcessCollector(registry=registry)
    GCCollector(registry=registry)
    return registry
