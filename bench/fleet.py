"""The measurements of an idle fleet: many clients that only hold a lease and a watch.

A fleet is one process.  It prints a line when all its clients are connected.  At the end of its
input, it revokes the leases, and prints how many of them were still valid.
"""

import subprocess
import sys
import time
from collections.abc import Callable
from functools import partial

from bench.clients.base import LOCK_TTL
from bench.cluster import NODES, Cluster
from bench.go_workloads import go_command
from bench.workloads import Figures, Settings
from contrib import ROOT

LOADS = 4
"""A fleet is measured so many times as long as a load of the other workloads."""
ELECTION_SECONDS = 3


def _command(cluster: Cluster, clients: int, is_own: bool) -> list[str]:
    if is_own and cluster.protocol == "websocket":
        endpoints = [f"127.0.0.1:{port}" for port in cluster.ports[:NODES]]
        return [sys.executable, "-m", "bench.clients.fleet", str(clients), *endpoints]
    return go_command(cluster, "fleet", callers=clients, ttl=LOCK_TTL)


def _idle_costs(cluster: Cluster, seconds: float) -> Figures:
    cluster.forget_peaks()
    began, used, written = time.monotonic(), cluster.cpu_seconds(), cluster.file_writes()
    time.sleep(seconds)
    took = time.monotonic() - began
    most = max(size - written[node] for node, size in cluster.file_writes().items())
    return {
        "processors": (cluster.cpu_seconds() - used) / took,
        "written_kb": most / took / 1000,
        "peak_mb": cluster.peak_megabytes(),
    }


def _kill_leader(cluster: Cluster) -> None:
    """Let the fleet do without the leader until every lease that is not renewed has ended."""
    cluster.kill(cluster.leader())
    time.sleep(ELECTION_SECONDS + LOCK_TTL)


def fleet(
    cluster: Cluster, settings: Settings, clients: int, is_own: bool = False, kills: bool = False
) -> Figures:
    """Measure the nodes with etcd's clients, or if ``is_own``, with those of the system."""
    command = _command(cluster, clients, is_own)
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    figures = {}
    with subprocess.Popen(command, cwd=ROOT, env=cluster.environment(), text=True, **pipes) as load:
        if load.stdout.readline():
            time.sleep(settings.seconds)  # the nodes flush what the start has written
            figures = _idle_costs(cluster, LOADS * settings.seconds)
            if kills:
                _kill_leader(cluster)
        figures |= cluster.results(load)
    for node in set(range(NODES)) - set(cluster.processes):
        cluster.launch(node)
    cluster.leader()
    cluster.settle()
    return figures


FLEET_WORKLOADS: dict[str, Callable[[Cluster, Settings], Figures]] = {
    "fleet-1000": partial(fleet, clients=1000),
    "fleet-9000": partial(fleet, clients=9000, kills=True),
    "fleet-own-1000": partial(fleet, clients=1000, is_own=True),
    # One Python process cannot connect more clients again before their leases end.
    "fleet-own-2000": partial(fleet, clients=2000, is_own=True, kills=True),
}
