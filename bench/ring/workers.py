"""A new ring whose workers are processes of ``program.py``."""

import json
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from bench.cluster import ClusterFailed
from bench.uring import Uring
from contrib import ROOT
from uring.client.sync import Client

MOVE_SECONDS_MAX = 300.0
REQUEST_INTERVAL_SECONDS = 0.004


@dataclass(frozen=True)
class Library:
    """One of uring's clients, with the cluster of its checkout."""

    kind: str
    cluster: Uring

    @property
    def name(self) -> str:
        return self.kind if self.cluster.name == "uring" else f"{self.cluster.name} {self.kind}"

    def can_import(self, module: str, name: str) -> bool:
        """Return False for a baseline from before that feature."""
        command = [sys.executable, "-c", f"from {module} import {name}"]
        environment = self.cluster.environment()
        return subprocess.call(command, env=environment, stderr=subprocess.DEVNULL) == 0


class Worker:
    def __init__(self, library: Library, ring: str, directory: Path) -> None:
        self.name = directory.name
        endpoints = ",".join(library.cluster.endpoints)
        self.process = subprocess.Popen(
            [sys.executable, "-m", "bench.ring.program", library.kind, endpoints, ring, directory],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            cwd=ROOT,
            env=library.cluster.environment(),
            text=True,
        )

    def call(self, method: str, *arguments: object) -> Any:
        print(json.dumps([method, *arguments]), file=self.process.stdin, flush=True)
        line = self.process.stdout.readline()
        if not line:
            raise ClusterFailed(f"a ring's worker has exited during {method}")
        return json.loads(line)

    def kill(self) -> None:
        self.process.kill()
        self.process.communicate()

    @contextmanager
    def under_load(self, vnode: int, latencies: list[float]) -> Iterator[None]:
        """Send requests at a fixed rate, and add their response times to ``latencies``.

        Each time counts from when the request was due, so a stall delays many requests.
        """
        is_over = threading.Event()

        def send() -> None:
            due = time.monotonic()
            while True:
                self.call("request", vnode)
                latencies.append(time.monotonic() - due)
                due += REQUEST_INTERVAL_SECONDS
                if is_over.wait(due - time.monotonic()):
                    return

        with ThreadPoolExecutor(1) as pool:
            sending = pool.submit(send)
            try:
                yield
            finally:
                is_over.set()
            sending.result()


class Deployment(ExitStack):
    def __init__(self, library: Library, size: int) -> None:
        super().__init__()
        cluster = library.cluster
        self.client = self.enter_context(Client(*cluster.endpoints))
        self._library = library
        self._volume = Path(tempfile.mkdtemp(dir=cluster.directory))
        self._ring = self.client.ring(self._volume.name)
        self._ring.create(size)
        self._ring.read_size()

    def start_workers(self, count: int) -> list[Worker]:
        """Return workers that are connected, but have not joined."""
        workers = []
        for number in range(count):
            workers.append(Worker(self._library, self._ring.name, self._volume / f"w{number}"))
            self.callback(workers[-1].kill)
        for worker in workers:
            worker.call("count")
        return workers

    def wait(self) -> None:
        if not self._ring.wait(MOVE_SECONDS_MAX):
            raise ClusterFailed(f"a move has taken more than {MOVE_SECONDS_MAX:g} s")

    def add_crowd(self, first: Worker, crowd: Sequence[Worker], count: int) -> None:
        """Let the processes in ``crowd`` run ``count`` workers each.  ``first`` is used up."""
        # No vnode can move while its owner is down, which saves thousands of handoffs.
        first.call("join")
        first.call("stop")
        with ThreadPoolExecutor(len(crowd)) as pool:
            list(pool.map(lambda each: each.call("join_many", count), crowd))
        self._ring.abandon(first.name)
        self.wait()

    def vnodes_of(self, number: int) -> int:
        owners = (self._ring.owner(vnode=vnode) for vnode in range(self._ring.size))
        return sum(owner.name == f"w{number}" for owner in owners)
