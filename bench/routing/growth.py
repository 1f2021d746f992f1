"""How a router's costs grow when a worker has ten times the keys, streams, sockets or threads."""

import os
import signal
import time
from collections.abc import Callable
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path
from statistics import mean
from tempfile import mkdtemp
from typing import NamedTuple

from bench.cluster import ClusterFailed, exact_cpu_seconds_of, fetch, megabytes_of
from bench.routing.crowd import BURST, READ, RELEASE, SOCKET, STREAM, Crowd, Request
from bench.routing.servers import Server, Servers
from bench.uring import Uring
from bench.workloads import Figures
from contrib.disks import Folder
from uring.client.sync import Client
from uring.core.recipes.routers import record_of

MANY = 5000
FACTOR = 10
QUIET_SECONDS = 0.2
_MODULE = "bench.routing.rooms"
_NO_TIMERS = ("--ws-ping-interval=3600", "--timeout-keep-alive=3600")


class Kind(NamedTuple):
    request: Request | None = None
    """The request that stays open, or None for idle keys."""
    framework: str = "bare"
    is_forwarded: bool = False


class Service(Servers):
    """A new router.  Its first worker owns all keys that are added before there is another."""

    def __init__(self, cluster: Uring, framework: str = "bare") -> None:
        super().__init__(cluster)
        self.workers: list[Server] = []
        self._framework = framework
        self._name = f"growth-{os.urandom(4).hex()}"
        self._exits = cluster.directory / self._name
        self._started_keys = 0

    def add_worker(self, factory: str = "routed") -> None:
        """Start a worker, which gets all further requests."""
        variables = {"FRAMEWORK": self._framework, "ROUTER": self._name, "EXITS": str(self._exits)}
        worker = self.uvicorn("--factory", f"{_MODULE}:{factory}", *_NO_TIMERS, **variables)
        self.workers.append(worker)
        self.crowd = self.enter_context(Crowd(worker.port))

    def add_keys(self, count: int, at_once: int = BURST) -> range:
        keys = range(self._started_keys, self._started_keys + count)
        self.crowd.visit(READ, keys, at_once)
        self._started_keys += count
        return keys

    def release_newest_keys(self, count: int) -> None:
        self.crowd.visit(RELEASE, range(self._started_keys - count, self._started_keys))
        self.settle()

    def fill(self, kind: Kind, size: int) -> None:
        self.add_worker()
        keys = self.add_keys(size if kind.request is None else max(1, size // 10))
        if kind.is_forwarded:
            self.add_worker()
        if kind.request is not None:
            # Half share one key, so that both the keys and one key's connections grow.
            spread = (keys[number % len(keys)] for number in range(size - size // 2))
            self.crowd.listen(kind.request, [*spread, *[keys[0]] * (size // 2)])
        self.settle()

    def stop_owner(self) -> None:
        owner = self.workers[0].pid
        os.kill(owner, signal.SIGTERM)
        self._wait_for_exits()
        flags = os.WEXITED | os.WNOHANG | os.WNOWAIT  # a zombie still has its CPU time
        self._cluster.wait_for("a worker's stop", lambda: os.waitid(os.P_PID, owner, flags))
        self.settle()

    def revoke_lease(self) -> None:
        with closing(Client(*self._cluster.endpoints)) as client:
            lease = client.get(record_of(self._name, "0"), detail=True).lease
        fetch(self._cluster.ports[0], "DELETE", f"/lease/{lease}", timeout=60)
        self._wait_for_exits()
        self.settle()

    def disconnect(self) -> None:
        self.crowd.close()
        self.settle()

    def _wait_for_exits(self) -> None:
        try:
            self.crowd.wait_until_dismissed()
        except TimeoutError:
            raise ClusterFailed("a worker has not closed its connections") from None
        self._cluster.wait_for(
            "the exit of all lifespans", lambda: self._exits.stat().st_size == self._started_keys
        )

    def settle(self) -> None:
        def is_quiet() -> bool:
            before = self.cpu_seconds()
            time.sleep(QUIET_SECONDS)
            return self.cpu_seconds() - before < QUIET_SECONDS / 20

        self._cluster.wait_for("the end of the workers' work", is_quiet)

    def cpu_seconds(self) -> float:
        return sum(exact_cpu_seconds_of(each.pid) for each in self.workers)

    def kilobytes(self) -> float:
        return sum(_kilobytes_of(each.pid) for each in self.workers)

    def descriptors(self) -> int:
        return sum(len(os.listdir(f"/proc/{each.pid}/fd")) for each in self.workers)


def _kilobytes_of(process: int | None) -> float:
    return 1024 * megabytes_of(process, "VmRSS")


def _increase(work: Callable[[], object], count: int, **gauges: Callable[[], float]) -> Figures:
    """Return by how much ``work`` raises each gauge, divided by ``count``."""
    before = {name: read() for name, read in gauges.items()}
    work()
    return {name: (read() - before[name]) / count for name, read in gauges.items()}


def _cpu_seconds(kind: Kind, cluster: Uring, size: int, new_keys: int) -> Figures:
    """Return the CPU time of a stop, of a lost lease and of one new key."""

    def node_seconds() -> float:
        return mean(exact_cpu_seconds_of(each.pid) for each in cluster.processes.values())

    with Service(cluster, kind.framework) as service:
        service.fill(kind, size)
        figures = _increase(service.stop_owner, 1, stop=service.cpu_seconds)
    with Service(cluster, kind.framework) as service:
        service.fill(kind, size)
        add_keys = partial(service.add_keys, new_keys, at_once=1)
        figures |= _increase(add_keys, new_keys, new_key=service.cpu_seconds, node=node_seconds)
        service.release_newest_keys(new_keys)
        return figures | _increase(service.revoke_lease, 1, loss=service.cpu_seconds)


def cpu_growth(kind: Kind, cluster: Uring, size: int) -> Figures:
    new_keys = max(1, size // 25)
    few, many = (_cpu_seconds(kind, cluster, each, new_keys) for each in (size // FACTOR, size))
    return {f"{name}_growth": many[name] / few[name] for name in ("stop", "loss", "new_key")} | {
        "stop_ms": 1000 * many["stop"] / size,
        "loss_ms": 1000 * many["loss"] / size,
        "new_key_ms": 1000 * many["new_key"],
        "new_key_node_ms": 1000 * many["node"],
    }


def django_alone(cluster: Uring, size: int) -> Figures:
    """End the streams without a router, because each thread is slower beside thousands."""

    def cpu_seconds(streams: int) -> float:
        with Service(cluster) as service:
            service.add_worker("django_events")
            service.crowd.listen(STREAM, range(streams))
            service.settle()
            return _increase(service.disconnect, 1, cpu=service.cpu_seconds)["cpu"]

    few, many = map(cpu_seconds, (size // FACTOR, size))
    return {"disconnect_growth": many / few, "disconnect_ms": 1000 * many / size}


def memory(cluster: Uring, size: int) -> Figures:
    """Measure from the smaller size on, which leaves out what only the first requests allocate."""
    few = size // FACTOR
    added = size - few
    # A node that has had keys before would reuse their memory.
    node = Uring(Path(mkdtemp(dir=cluster.directory)), Folder, nodes=1)
    with ExitStack() as stack:
        stack.callback(node.stop)
        node.start()
        service = stack.enter_context(Service(node))
        service.fill(Kind(), few)
        figures = _increase(
            partial(service.add_keys, added),
            added,
            key_kb=service.kilobytes,
            key_node_kb=partial(_kilobytes_of, node.processes[0].pid),
        )
        service.add_worker()
        service.crowd.listen(SOCKET, [0] * few)
        return figures | _increase(
            partial(service.crowd.listen, SOCKET, [0] * added),
            added,
            socket_kb=service.kilobytes,
            socket_descriptors=service.descriptors,
        )


GROWTH_WORKLOADS: dict[str, Callable[[Uring, int], Figures]] = {
    "growth-keys": partial(cpu_growth, Kind()),
    "growth-streams": partial(cpu_growth, Kind(STREAM)),
    "growth-sockets": partial(cpu_growth, Kind(SOCKET)),
    "growth-forwarded": partial(cpu_growth, Kind(SOCKET, is_forwarded=True)),
    "growth-threads": partial(cpu_growth, Kind(STREAM, "django")),
    "growth-django-alone": django_alone,
    "growth-memory": memory,
}


def larger_size(keys: int) -> int:
    """Return the larger of the two sizes for the option ``--keys``, which can only lower it."""
    return max(FACTOR, min(MANY, keys))
