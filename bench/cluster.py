"""Three nodes of a system in processes of their own, each with its own file system if possible."""

import http.client
import json
import os
import re
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, Protocol

from prometheus_client.parser import text_string_to_metric_families

from contrib import ROOT
from contrib.cluster import free_ports
from contrib.disks import Ext4, Folder

NODES = 3
START_SECONDS = 60.0
DISK_MEGABYTES = 16_384
"""Size of the file systems.  They are sparse files, and use only the space of their data."""
_TICKS = os.sysconf("SC_CLK_TCK")


class ClusterFailed(Exception):
    """A node or a load does not work as it should; the message describes the problem."""


def fetch(port: int, method: str, path: str, body: Any = None, timeout: float = 5.0) -> bytes:
    """Return the body of an HTTP response.  Raises OSError, HTTPException."""
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=timeout)
    try:
        content = None if body is None else json.dumps(body)
        connection.request(method, path, content, {"Content-Type": "application/json"})
        response = connection.getresponse()
        text = response.read()
        if response.status >= 300:
            raise OSError(f"{method} {path}: {response.status} {text[:200]!r}")
        return text
    finally:
        connection.close()


def cpu_seconds_of(process: int | None) -> float:
    """Return the CPU time of a process, with that of its children that have ended."""
    fields = Path(f"/proc/{process}/stat").read_text().rpartition(")")[2].split()
    return sum(map(int, fields[11:15])) / _TICKS


def exact_cpu_seconds_of(process: int) -> float:
    """Return the CPU time of a process without its children, and not rounded to 10 ms."""
    return time.clock_gettime(~process << 3 | 2)  # Linux's result of clock_getcpuclockid(3)


def written_bytes_of(process: int | None, field: str = "write_bytes") -> int:
    """Return the bytes that a process has written to files, in whole pages.

    A page counts when it becomes dirty, even if its file is deleted before it reaches the disk.
    Files in a tmpfs do not count.  Linux may cache a file in folios of up to 2 MB, and then counts
    the whole folio for a small write.  The field "wchar" has the exact bytes of all write calls
    instead, including those to pipes, but nothing that is written through mmap.
    """
    return int(re.findall(rf"{field}: (\d+)", Path(f"/proc/{process}/io").read_text())[0])


def megabytes_of(process: int | None, field: str) -> float:
    """Return a process's current memory for the field "VmRSS", or its peak for "VmHWM"."""
    status = Path(f"/proc/{process}/status").read_text()
    return int(re.findall(rf"{field}:\s+(\d+) kB", status)[0]) / 1024


def forget_peak_of(process: int | None) -> None:
    Path(f"/proc/{process}/clear_refs").write_text("5")  # proc_pid_clear_refs(5)


class Process(Protocol):
    """The process of a node."""

    @property
    def pid(self) -> int | None:
        """None after the end of the process."""

    def kill(self) -> None:
        """End it by SIGKILL, and wait until it is gone."""


class Cluster:
    """A running cluster with its default settings.  The first node is number 0."""

    name: str
    protocol: str
    """The protocol of :mod:`bench.protocols` that is measured by default."""
    http: str
    """The protocol for single HTTP requests."""
    shares_connections = False
    """Whether callers share connections, as they do in the client library of the system."""
    sync_metric: str
    """The Prometheus histogram with the times of synced writes of the log."""

    def __init__(self, directory: Path, disk: type[Folder]) -> None:
        self.directory = directory
        self._disk = disk
        # One port for clients and one for peers of each node, and of one that may be added.
        self.ports = free_ports(2 * (NODES + 1))
        self.processes: dict[int, Process] = {}

    def _spawn(self, node: int) -> Process:
        """Start the process of a node."""
        raise NotImplementedError

    def etcd_port(self, node: int) -> int:
        """Return the port of a node for etcd's clients."""
        return self.ports[node]

    def leader_of(self, node: int) -> int | None:
        """Return the leader that a node follows.  Raises OSError."""
        raise NotImplementedError

    def term(self, node: int) -> int:
        """Return the Raft term of a node.  Raises OSError."""
        raise NotImplementedError

    def add_learner(self) -> None:
        """Add another node, and start it."""
        raise NotImplementedError

    def has_caught_up(self) -> bool:
        """Return whether the added node has received the state.  Raises OSError."""
        raise NotImplementedError

    def start(self) -> None:
        """Start all nodes with empty file systems, and wait for a leader."""
        for node in range(NODES):
            self.launch(node)
        self.leader()

    def place(self, node: int) -> Path:
        """Return the file system of a node, which is created at the first call."""
        place = self.directory / f"node-{node}"
        if not place.exists():
            self._disk(place, megabytes=DISK_MEGABYTES)
        return place

    def log_file(self, node: int) -> Path:
        return self.directory / f"{node}.log"

    def launch(self, node: int) -> None:
        """Start a node for the first time, or again."""
        self.processes[node] = self._spawn(node)

    def environment(self) -> dict[str, str]:
        """Return the environment of the Python clients."""
        return dict(os.environ)

    def kill(self, node: int) -> None:
        """End a node by SIGKILL."""
        self.processes.pop(node).kill()

    def stop(self) -> None:
        """End all nodes by SIGKILL."""
        for node in list(self.processes):
            self.kill(node)

    def wait_for(self, what: str, check: Callable[[], Any], seconds: float = START_SECONDS) -> Any:
        """Return the first true result of ``check``.  Raises :exc:`ClusterFailed`."""
        end = time.monotonic() + seconds
        problem = ""
        while time.monotonic() < end:
            try:
                if found := check():
                    return found
            except (OSError, http.client.HTTPException, ValueError, KeyError) as error:
                problem = str(error)
            for node, process in self.processes.items():
                if process.pid is None:
                    said = self.log_file(node).read_text(errors="replace")[-500:]
                    raise ClusterFailed(f"{self.name}: node {node} has ended: {said}")
            time.sleep(0.02)
        raise ClusterFailed(f"{self.name}: {what} took more than {seconds:g} s: {problem}")

    def leader(self) -> int:
        """Return the leader as soon as all running nodes follow it."""

        def agreed() -> tuple[int] | None:
            running = [node for node in self.processes if node < NODES]
            leaders = {self.leader_of(node) for node in running}
            leader = leaders.pop()
            return (leader,) if not leaders and leader in running else None

        return self.wait_for("an election", agreed)[0]

    def follower(self) -> int:
        """Return a follower."""
        return (self.leader() + 1) % NODES

    def settle(self, seconds: float = 10.0) -> None:
        """Wait until the nodes do no more work in the background."""
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            before = self.cpu_seconds()
            time.sleep(0.25)
            if self.cpu_seconds() - before < 0.05:
                return

    def cpu_seconds(self) -> float:
        """Return the CPU time that all nodes have used."""
        return sum(cpu_seconds_of(process.pid) for process in self.processes.values())

    def peak_megabytes(self) -> float:
        """Return the peak memory of the largest node since :meth:`forget_peaks`."""
        return max(megabytes_of(process.pid, "VmHWM") for process in self.processes.values())

    def forget_peaks(self) -> None:
        """Measure the peak memory from now on."""
        for process in self.processes.values():
            forget_peak_of(process.pid)

    def written_bytes(self, node: int) -> int:
        """Return the bytes written to the disk of a node, or 0 if the nodes share a disk.

        They include the journal of the file system.
        """
        if self._disk is not Ext4:
            return 0
        device = os.stat(self.place(node)).st_dev
        stat = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat").read_text()
        return int(stat.split()[6]) * 512

    def file_writes(self) -> dict[int, int]:
        """Return the bytes that the process of each node has written to files, in whole pages."""
        return {node: written_bytes_of(it.pid) for node, it in self.processes.items()}

    def metric(self, node: int, name: str, **labels: str) -> float:
        """Return one value of /metrics, or 0 if it does not exist.  Raises OSError."""
        text = fetch(self.ports[node], "GET", "/metrics").decode()
        for family in text_string_to_metric_families(text):
            for sample in family.samples:
                if sample.name == name and sample.labels == labels:
                    return float(sample.value)
        return 0.0

    def load(self, protocol: str, *options: object) -> subprocess.Popen[str]:
        """Start the load generator with the leader as its server."""
        address = f"127.0.0.1:{self.ports[self.leader()]}"
        return subprocess.Popen(
            [sys.executable, "-m", "bench.load", protocol, address, *map(str, options)],
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            cwd=ROOT,
            text=True,
        )

    def run_load(self, protocol: str, *options: object) -> dict[str, Any]:
        """Return the results of a load."""
        return self.results(self.load(protocol, *options))

    def results(self, load: subprocess.Popen[str]) -> dict[str, Any]:
        """Return the results of a load as soon as it has ended.  Raises :exc:`ClusterFailed`."""
        output, errors = load.communicate()
        if load.returncode:
            raise ClusterFailed(f"{self.name}: {(errors or 'a load has failed').strip()[-500:]}")
        results: dict[str, Any] = json.loads(output)
        return results
