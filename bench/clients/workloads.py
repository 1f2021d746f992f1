"""The measurements of Python clients, by name."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from tempfile import TemporaryFile

from attrs import frozen

from bench.cluster import Cluster, ClusterFailed
from bench.workloads import Figures
from contrib import ROOT

OWN_CLIENTS = ("asyncio", "sync", "twisted")
PEERS = {"aetcd": "etcd", "kazoo": "zookeeper"}
"""The clients of other systems, and these systems."""


@frozen
class Client:
    """A client library, and the cluster that it uses."""

    library: str
    cluster: Cluster
    uses_follower: bool = False
    scheme: str = ""
    """The beginning of the address: "etcd://" lets uring's clients use a cluster of etcd."""

    @property
    def name(self) -> str:
        is_baseline = self.cluster.name == "baseline"
        return f"baseline {self.library}" if is_baseline else self.library


def _run(client: Client, processes: int, *arguments: object) -> list[list[float]]:
    """Run some programs at the same time, and return the numbers that each has printed."""
    cluster = client.cluster
    node = cluster.follower() if client.uses_follower else cluster.leader()
    command = [sys.executable, "-m", "bench.clients.program", client.library]
    command += [f"{client.scheme}127.0.0.1:{cluster.ports[node]}", *map(str, arguments)]
    with ExitStack() as stack:
        errors = stack.enter_context(TemporaryFile("w+"))
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": errors}
        programs = []
        for _ in range(processes):
            program = subprocess.Popen(
                command, cwd=ROOT, env=cluster.environment(), text=True, **pipes
            )
            programs.append(stack.enter_context(program))
            stack.callback(program.kill)
        for program in programs:
            program.stdout.readline()
        before = cluster.cpu_seconds()
        for program in programs:
            program.stdin.close()
        lines = [program.stdout.readline() for program in programs]
        used = (cluster.cpu_seconds() - before) / processes
        if any(program.wait() for program in programs):
            errors.seek(0)
            raise ClusterFailed(f"{client.name}: {errors.read().strip()[-1000:]}")
    return [[*map(float, line.split()), used] for line in lines]


def repeat(
    client: Client, seconds: float, call: str, tasks: int = 1, processes: int = 1
) -> Figures:
    """Measure one call, which each task of each process repeats."""
    found = _run(client, processes, call, tasks, seconds)
    counts, elapsed, used, _, megabytes, used_by_nodes = zip(*found, strict=True)
    return {
        "rate": sum(counts) / max(elapsed),
        "client_cpu_us": sum(used) / sum(counts) * 1e6,
        "cpu_us": sum(used_by_nodes) / sum(counts) * 1e6,
        "client_mb": max(megabytes),
    }


def start(client: Client, seconds: float) -> Figures:
    """Measure a process until the end of its first put."""
    ((_, _, _, started, megabytes, _),) = _run(client, 1, "put", 1, 0)
    return {"start_seconds": started, "client_mb": megabytes}


CLIENT_WORKLOADS: dict[str, Callable[[Client, float], Figures]] = {
    "client-put-1": partial(repeat, call="put"),
    "client-get-1": partial(repeat, call="get"),
    "client-put-64": partial(repeat, call="put", tasks=64),
    "client-lock-1": partial(repeat, call="lock"),
    "client-lock-8": partial(repeat, call="lock", processes=8),
    "client-start": start,
}


def warm_up(client: Client, seconds: float) -> None:
    """Let Python compile the library, and Java the server."""
    for name in ("client-put-64", "client-get-1", "client-lock-1"):
        CLIENT_WORKLOADS[name](client, seconds if client.library == "kazoo" else 0.1)
