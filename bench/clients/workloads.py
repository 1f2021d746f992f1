"""The measurements of Python clients, by name."""

import random
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial
from statistics import median
from tempfile import TemporaryFile
from typing import IO

from attrs import define, field, frozen

from bench.cluster import Cluster, ClusterFailed
from bench.workloads import Figures
from contrib import ROOT

OWN_CLIENTS = ("asyncio", "sync", "twisted")
PEERS = {"aetcd": "etcd", "kazoo": "zookeeper"}
"""The clients of other systems, and these systems."""
TURN_SECONDS = 0.2
"""The length of a turn.  The speed of a virtual machine can double from one second to the next."""
PAUSE_SECONDS = 0.06
"""The time after a turn in which followers catch up, so that they do not slow down the next one."""
START_SECONDS = 0.5
"""client-start begins one process of each client for so many seconds of the other workloads."""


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


@define
class _Programs:
    """The processes of one client, and the sums of their turns."""

    client: Client
    errors: IO[str]
    running: list[subprocess.Popen[str]] = field(factory=list)
    calls: float = 0
    seconds: float = 0
    cpu_seconds: float = 0
    nodes_cpu_seconds: float = 0
    megabytes: float = 0

    def read(self) -> list[list[float]]:
        """Return the numbers in the next line of each process."""
        lines = [program.stdout.readline() for program in self.running]
        if not all(lines):
            raise self.failure()
        return [[*map(float, line.split())] for line in lines]

    def failure(self) -> ClusterFailed:
        self.errors.seek(0)
        return ClusterFailed(f"{self.client.name}: {self.errors.read().strip()[-1000:]}")

    def take_turn(self, seconds: float) -> None:
        cluster = self.client.cluster
        before = cluster.cpu_seconds()
        for program in self.running:
            print(seconds, file=program.stdin, flush=True)
        calls, elapsed, used, megabytes = zip(*self.read(), strict=True)
        time.sleep(PAUSE_SECONDS)
        self.nodes_cpu_seconds += cluster.cpu_seconds() - before
        self.calls += sum(calls)
        self.seconds += max(elapsed)
        self.cpu_seconds += sum(used)
        self.megabytes = max(megabytes)

    def figures(self) -> Figures:
        return {
            "rate": self.calls / self.seconds,
            "client_cpu_us": self.cpu_seconds / self.calls * 1e6,
            "cpu_us": self.nodes_cpu_seconds / self.calls * 1e6,
            "client_mb": self.megabytes,
        }


@contextmanager
def _running(client: Client, processes: int, call: str, tasks: int) -> Iterator[_Programs]:
    cluster = client.cluster
    node = cluster.follower() if client.uses_follower else cluster.leader()
    command = [sys.executable, "-m", "bench.clients.program", client.library]
    command += [f"{client.scheme}127.0.0.1:{cluster.ports[node]}", call, str(tasks)]
    with ExitStack() as stack:
        programs = _Programs(client, stack.enter_context(TemporaryFile("w+")))
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": programs.errors}
        for _ in range(processes):
            program = subprocess.Popen(
                command, cwd=ROOT, env=cluster.environment(), text=True, **pipes
            )
            programs.running.append(stack.enter_context(program))
            stack.callback(program.kill)
        yield programs
        for program in programs.running:
            program.communicate()  # it closes its connection, which ends a session of ZooKeeper
            if program.returncode:
                raise programs.failure()


def repeat(
    clients: Sequence[Client], seconds: float, call: str, tasks: int = 1, processes: int = 1
) -> list[Figures]:
    """Measure one call, which each task of each process repeats.  The clients take short turns."""
    turns = max(1, round(seconds / TURN_SECONDS))
    with ExitStack() as stack:
        groups = []
        for client in clients:
            groups.append(stack.enter_context(_running(client, processes, call, tasks)))
            groups[-1].read()
        for cluster in {client.cluster.name: client.cluster for client in clients}.values():
            cluster.settle()
        for _ in range(turns):
            for programs in random.sample(groups, len(groups)):
                programs.take_turn(seconds / turns)
        return [programs.figures() for programs in groups]


def start(clients: Sequence[Client], seconds: float) -> list[Figures]:
    """Measure some processes of each client until the end of their first put."""
    found: list[list[list[float]]] = [[] for _ in clients]
    for _ in range(max(1, round(seconds / START_SECONDS))):
        for client, lines in zip(clients, found, strict=True):
            with _running(client, 1, "put", 0) as programs:
                lines += programs.read()
    medians = [map(median, zip(*lines, strict=True)) for lines in found]
    return [dict(zip(("start_seconds", "client_mb"), each, strict=True)) for each in medians]


CLIENT_WORKLOADS: dict[str, Callable[[Sequence[Client], float], list[Figures]]] = {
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
        CLIENT_WORKLOADS[name]([client], seconds if client.library == "kazoo" else 0.1)
