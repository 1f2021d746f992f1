"""The measurements of rings.  ``--keys`` is the number of rows of 1 kB that "ring-move" moves."""

import time
from collections.abc import Callable
from functools import partial

from bench.cluster import ClusterFailed, forget_peak_of, megabytes_of
from bench.ring.backups import back_up_many, back_up_reconnecting
from bench.ring.bucket_backups import back_up_to_bucket
from bench.ring.bucket_loading import load_from_bucket
from bench.ring.files import move_files
from bench.ring.idle_backups import back_up_idle
from bench.ring.recovery import recover_lost
from bench.ring.redis_cluster import Redis
from bench.ring.valkey_cluster import Valkey
from bench.ring.workers import Deployment, Library, Worker
from bench.workloads import Figures

MOVED_VNODES = 128
EMPTY_VNODES = 512
MANY_WORKERS = 20
JOIN_VNODES = 2560
JOIN_WORKERS = (10, 100)
LAST_READS_SECONDS = 2.5
"""How long after a change the workers of a large ring may still read it."""
IDLE_SECONDS = 2.0
CROWD_PROCESSES = 3
"""The workers that are already in the ring share these processes equally."""
STAYING_VNODE = 0
"""A worker gives away its last vnodes, so this one never moves."""


def _time_join(deployment: Deployment, first: Worker, second: Worker, rows: int) -> Figures:
    """Measure the time from the second worker's ``join`` until the first has dropped its copies."""
    at_first: list[float] = []
    at_second: list[float] = []
    first.call("join")
    deployment.wait()
    with first.under_load(STAYING_VNODE, at_first):
        began = time.monotonic()
        second.call("join")
        with second.under_load(STAYING_VNODE, at_second):
            deployment.wait()
            seconds = time.monotonic() - began
    counts = [first.call("count"), second.call("count")]
    if counts != [rows, rows]:
        raise ClusterFailed(f"the workers have {counts} rows instead of {rows} each")
    p99 = max(sorted(each)[len(each) * 99 // 100] for each in (at_first, at_second))
    return {"seconds": seconds, "staying_p99_ms": p99 * 1000}


def move(library: Library, rows: int) -> Figures:
    with Deployment(library, 2 * MOVED_VNODES) as deployment:
        first, second = deployment.start_workers(2)
        first.call("fill", 2 * MOVED_VNODES, 2 * rows)
        return _time_join(deployment, first, second, rows)


def move_empty(library: Library, rows: int) -> Figures:
    with Deployment(library, 2 * EMPTY_VNODES) as deployment:
        began = time.monotonic()
        for number in range(EMPTY_VNODES):
            deployment.client.put(f"ring-bench/{number}", "value")
        put_seconds = time.monotonic() - began
        figures = _time_join(deployment, *deployment.start_workers(2), rows=0)
    return figures | {"empty_per_put": figures["seconds"] / put_seconds}


def look_up(library: Library, rows: int) -> Figures:
    with Deployment(library, MOVED_VNODES) as deployment:
        (worker,) = deployment.start_workers(1)
        worker.call("join")
        deployment.wait()
        seconds = worker.call("time_lookups")
    return {
        "serving_us": seconds["serving"] * 1e6,
        "serving_lookups": seconds["serving"] / seconds["uhashring"],
        "owner_lookups": seconds["owner"] / seconds["uhashring"],
    }


def move_large(library: Library, rows: int) -> Figures:
    """Move ten times the rows, and measure each worker's peak memory beyond its storage."""
    rows *= 10
    with Deployment(library, 2 * MOVED_VNODES) as deployment:
        first, second = deployment.start_workers(2)
        sender = first.process.pid
        receiver = second.process.pid
        empty = megabytes_of(sender, "VmRSS")
        first.call("fill", 2 * MOVED_VNODES, 2 * rows)
        full = megabytes_of(sender, "VmRSS")
        half_full = megabytes_of(receiver, "VmRSS") + (full - empty) / 2
        forget_peak_of(sender)
        return _time_join(deployment, first, second, rows) | {
            "sender_mb": megabytes_of(sender, "VmHWM") - full,
            "receiver_mb": megabytes_of(receiver, "VmHWM") - half_full,
        }


def _cpu_for_each_vnode(library: Library, size: int) -> float:
    """Return the CPU time of all nodes and workers for each vnode that the last worker takes."""
    with Deployment(library, size) as deployment:
        workers = deployment.start_workers(MANY_WORKERS)

        def cpu_seconds() -> float:
            return library.cluster.cpu_seconds() + sum(it.call("cpu_seconds") for it in workers)

        for worker in workers:
            before = cpu_seconds()
            worker.call("join")
            deployment.wait()
        return (cpu_seconds() - before) / deployment.vnodes_of(MANY_WORKERS - 1)


def scale(library: Library, rows: int) -> Figures:
    small = _cpu_for_each_vnode(library, 1024)
    large = _cpu_for_each_vnode(library, 16_384)
    return {"vnode_cpu_us": large * 1e6, "vnode_cpu_growth": large / small}


def _cost_of_join(library: Library, workers: int) -> tuple[float, float]:
    """Return the last join's duration, and the CPU time that the nodes use beyond idling."""
    cpu_seconds = library.cluster.cpu_seconds
    with Deployment(library, JOIN_VNODES) as deployment:
        first, *crowd, last = deployment.start_workers(CROWD_PROCESSES + 2)
        deployment.add_crowd(first, crowd, (workers - 1) // CROWD_PROCESSES)
        time.sleep(LAST_READS_SECONDS)
        before = cpu_seconds()
        time.sleep(IDLE_SECONDS)
        idle = (cpu_seconds() - before) / IDLE_SECONDS

        before = cpu_seconds()
        began = time.monotonic()
        last.call("join_many", 1)
        deployment.wait()
        seconds = time.monotonic() - began
        time.sleep(LAST_READS_SECONDS)
        return seconds, cpu_seconds() - before - idle * (time.monotonic() - began)


def join(library: Library, rows: int) -> Figures:
    """Compare a join to a small ring with one to a large ring."""
    if library.kind != "asyncio":  # the nodes do the same work for every client
        return {}
    figures = {}
    for workers in JOIN_WORKERS:
        seconds, cpu = _cost_of_join(library, workers)
        figures[f"join_{workers}_seconds"] = seconds
        figures[f"join_{workers}_cpu"] = cpu
    return figures | {"join_cpu_growth": figures["join_100_cpu"] / figures["join_10_cpu"]}


BACKUP_WORKLOADS: dict[str, Callable[[Library, int], Figures]] = {
    "ring-backup-many": back_up_many,
    "ring-backup-idle": back_up_idle,
    "ring-backup-200mb-reconnect": partial(back_up_reconnecting, megabytes=200),
    "ring-backup-2gb-reconnect": partial(back_up_reconnecting, megabytes=2000),
}
RING_WORKLOADS: dict[str, Callable[[Library, int], Figures]] = {
    "ring-move": move,
    "ring-empty": move_empty,
    "ring-lookup": look_up,
    "ring-memory": move_large,
    "ring-scale": scale,
    "ring-join": join,
    "ring-files": move_files,
    "ring-recovery": recover_lost,
    **BACKUP_WORKLOADS,
    "ring-bucket": back_up_to_bucket,
    "ring-bucket-load": load_from_bucket,
}


def measure_ring(workload: str, subject: Library | Redis | Valkey, rows: int) -> Figures:
    if isinstance(subject, Library):
        return RING_WORKLOADS[workload](subject, rows)
    return {"seconds": subject.time_move(rows)} if workload == "ring-move" else {}
