"""The measurements that ``bench/run`` can make of a cluster, by name."""

import asyncio
import time
from collections.abc import Callable, Iterable
from functools import partial

from attrs import evolve, frozen

from bench.cluster import NODES, Cluster, ClusterFailed
from bench.load import key_name
from bench.protocols import PROTOCOLS

Figures = dict[str, float]
LARGE = 4096
"""Size of large values in bytes."""
DISK_PASSES = 2
PAUSE_SECONDS = 2.0
PROBE_SECONDS = 0.01
"""Interval of new requests, each on its own connection, so that none waits for a lost one."""


@frozen
class Settings:
    """The settings of all measurements."""

    keys: int
    seconds: float
    state_mb: int
    seed: int = 0


def number_of_keys(keys: int, value: int) -> int:
    """Return how many keys have values of a size, if ``keys`` have values of 256 bytes."""
    return keys if value <= 256 else keys // 5


def fill(cluster: Cluster, keys: int, value: int = 256, seed: int = 0) -> None:
    """Put every key once, in random order."""
    options = ("--connections", 64, "--window", 8, "--keys", keys, "--value", value)
    cluster.run_load(cluster.protocol, "--fill", "--warm", 0, "--seed", seed, *options)
    cluster.settle()


def load(
    cluster: Cluster,
    settings: Settings,
    connections: int,
    window: int = 1,
    shared: tuple[int, int] | None = None,
    value: int = 256,
    is_get: bool = False,
    is_http: bool = False,
) -> Figures:
    """Measure puts or linearizable reads of random keys.

    ``shared`` replaces the numbers of connections and of requests on each connection for systems
    whose callers share connections.  This makes etcd faster.
    """
    if shared and cluster.shares_connections:
        connections, window = shared
    leader = cluster.leader()
    cluster.forget_peaks()

    def counters() -> list[float]:
        return [
            cluster.cpu_seconds(),
            cluster.metric(leader, f"{cluster.sync_metric}_sum"),
            cluster.metric(leader, f"{cluster.sync_metric}_count"),
            cluster.term(leader),
        ]

    before = counters()
    options = ["--connections", connections, "--window", window, "--seconds", settings.seconds]
    options += [
        "--seed",
        settings.seed,
        "--keys",
        number_of_keys(settings.keys, value),
        "--value",
        value,
    ]
    protocol = cluster.http if is_http else cluster.protocol
    figures = cluster.run_load(protocol, *options, *(["--get"] if is_get else []))
    if not figures["rate"]:  # on a busy machine, a short load can end before it has connected
        longer = evolve(settings, seconds=2 * settings.seconds)
        return load(cluster, longer, connections, window, None, value, is_get, is_http)
    # Work that is left for later is part of the costs.
    cluster.settle()
    cpu, sync, syncs, elections = (new - old for new, old in zip(counters(), before, strict=True))
    sent = figures.pop("sent")
    figures |= {"cpu_us": cpu / sent * 1e6, "elections": elections}
    figures["peak_mb"] = cluster.peak_megabytes()
    if not is_get:
        figures["sync_ms"] = 1000 * sync / max(1, syncs)
    return figures


def disk(cluster: Cluster, settings: Settings, value: int) -> Figures:
    """Put every key several times, and measure how much is written to the disks.

    A short load would not show it, because the databases write most of it later.
    """
    nodes = {"written_leader": cluster.leader(), "written_follower": cluster.follower()}
    before = {name: cluster.written_bytes(node) for name, node in nodes.items()}
    keys = number_of_keys(settings.keys, value)
    for number in range(DISK_PASSES):
        fill(cluster, keys, value, DISK_PASSES * settings.seed + number)
    size = DISK_PASSES * keys * value
    return {name: (cluster.written_bytes(nodes[name]) - before[name]) / size for name in nodes}


async def first_success(ports: Iterable[int], request: bytes, timeout: float = 120.0) -> float:
    """Return the seconds until a node responds to an HTTP request with success."""
    began = time.perf_counter()

    async def attempt(port: int) -> float:
        try:
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            try:
                writer.write(request)
                status = await reader.readline()
            finally:
                writer.close()
        except OSError:
            return 0.0
        return time.perf_counter() - began if status[9:10] == b"2" else 0.0

    attempts: list[asyncio.Task[float]] = []
    while time.perf_counter() - began < timeout:
        attempts += [asyncio.create_task(attempt(port)) for port in ports]
        await asyncio.sleep(PROBE_SECONDS)
        times = [each.result() for each in attempts if each.done()]
        if any(times):
            for each in attempts:
                each.cancel()
            return min(filter(None, times))
        attempts = [each for each in attempts if not each.done()]
    raise ClusterFailed(f"no request succeeded within {timeout:g} s")


def restart(cluster: Cluster, settings: Settings, is_busy: bool = False) -> Figures:
    """Kill a follower, and measure the time from its start to its first linearizable read.

    It is killed at the end of a load if ``is_busy``, otherwise after a pause.
    """
    node = cluster.follower()
    if is_busy:
        options = "--connections", 64, "--window", 8, "--keys", settings.keys
        cluster.run_load(cluster.protocol, *options, "--seconds", settings.seconds)
    else:
        time.sleep(PAUSE_SECONDS)
        cluster.settle()
    cluster.kill(node)
    cluster.settle()
    cluster.launch(node)
    _, request = PROTOCOLS[cluster.http].request(key_name(0, 256), None)
    return {"seconds": asyncio.run(first_success([cluster.ports[node]], request))}


def failover(cluster: Cluster, settings: Settings) -> Figures:
    """Kill the leader, and measure the time until the next put succeeds."""
    leader = cluster.leader()
    time.sleep(0.5 + settings.seed % 7 / 10)  # independent of the phase of timers
    cluster.kill(leader)
    others = [port for node, port in enumerate(cluster.ports[:NODES]) if node != leader]
    _, request = PROTOCOLS[cluster.http].request(key_name(0, 1), "v")
    seconds = asyncio.run(first_success(others, request))
    cluster.launch(leader)
    cluster.leader()
    cluster.settle()
    return {"seconds": seconds}


def snapshot(cluster: Cluster, settings: Settings) -> Figures:
    """Measure 64 clients while a large state is sent to a new node."""
    fill(cluster, settings.state_mb * 1_000_000 // LARGE, LARGE)
    # A small number of keys, which are a negligible part of the state.
    options = ("--connections", 64, "--keys", 1000, "--seconds")
    before = cluster.run_load(cluster.protocol, *options, settings.seconds)
    clients = cluster.load(cluster.protocol, *options, 600)
    time.sleep(2)
    late, began = _late_iterations(cluster), time.perf_counter()
    cluster.add_learner()
    cluster.wait_for("the transfer of the state", cluster.has_caught_up, 500)
    seconds = time.perf_counter() - began
    late = _late_iterations(cluster) - late
    clients.terminate()
    during = cluster.results(clients)
    return {"seconds": seconds, "p99_ratio": during["p99_ms"] / before["p99_ms"], "late": late}


def _late_iterations(cluster: Cluster) -> float:
    """Return how often a reactor of uring was late by more than 50 ms."""
    name = "uring_reactor_delay_seconds"
    return sum(
        cluster.metric(node, f"{name}_count") - cluster.metric(node, f"{name}_bucket", le="0.05")
        for node in range(NODES)
    )


WORKLOADS: dict[str, Callable[[Cluster, Settings], Figures]] = {
    "put-1": partial(load, connections=1),
    "put-64": partial(load, connections=64, shared=(4, 16)),
    "put-1024": partial(load, connections=64, window=16, shared=(16, 64)),
    "put-4k": partial(load, connections=64, window=8, value=LARGE),
    "disk": partial(disk, value=256),
    "disk-4k": partial(disk, value=LARGE),
    "get-64": partial(load, connections=64, shared=(4, 16), is_get=True),
    "get-1024": partial(load, connections=64, window=16, shared=(16, 64), is_get=True),
    "http-put-64": partial(load, connections=64, is_http=True),
    "restart": restart,
    "restart-busy": partial(restart, is_busy=True),
    "failover": failover,
    "snapshot": snapshot,
}
