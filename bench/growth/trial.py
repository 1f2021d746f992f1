"""A scenario's access to its node, and the measurement of its rows."""

import asyncio
import json
import os
import time
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any

from click.testing import CliRunner

from bench.cluster import ClusterFailed, exact_cpu_seconds_of, fetch
from bench.growth.inputs import Inputs
from bench.growth.rows import Order, Row
from uring.cli.main import main as uring_command
from uring.utils.batching import slices

CONCURRENCY = 100
REPEATS = 20
"""How often a constant request is sent, so that its growth would stand out from the noise."""
TTL = 300
"""Outlasts the blocking steps during which an asynchronous scenario renews no lease."""
WAIT_SECONDS = 120
_POLL_SECONDS = 0.05
_DASHBOARD = (
    "/status",
    "/cluster",
    "/cluster/findings",
    "/cluster/timeline?last=3600",
    "/lease?limit=1000",
    "/locks",
    "/schedules",
    "/jobs?kind=timers",
    "/jobs?kind=assignments",
    "/partitions",
    "/rings",
    "/routers",
)


class Trial(ExitStack):
    """The variable URING_ENDPOINTS names the node, so clients need no arguments."""

    def __init__(self, order: Order) -> None:
        super().__init__()
        self.order = order
        self.size = order.size
        self.directory = Path(order.directory)
        self.endpoints = [f"127.0.0.1:{order.port}"]
        self.inputs = Inputs(order.seed)
        self.clients = [os.getpid()]
        """The processes whose CPU time counts as the client's."""
        self.rows: list[Row] = []

    def is_selected(self, name: str) -> bool:
        return any(text in name for text in self.order.texts)

    @contextmanager
    def measure(self, name: str, is_constant: bool = False) -> Iterator[None]:
        """Measure a step.  It runs even if it is not selected, because later steps need it."""
        node, client = self._cpu_seconds()
        yield
        node_after, client_after = self._cpu_seconds()
        if self.is_selected(name):
            self.rows.append(Row(name, is_constant, node_after - node, client_after - client))

    def _cpu_seconds(self) -> tuple[float, float]:
        clients = sum(map(exact_cpu_seconds_of, self.clients))
        return exact_cpu_seconds_of(self.order.node_pid), clients

    # -- REST ------------------------------------------------------------------------------------

    def post(self, path: str, body: Any) -> Any:
        return json.loads(fetch(self.order.port, "POST", path, body, WAIT_SECONDS))

    def put_all(self, values: Mapping[str, str]) -> None:
        """Store each value in a revision of its own."""
        puts = [{"Put": {"key": key, "store": value}} for key, value in values.items()]
        for batch in slices(puts, 500):
            if failed := [each for each in self.post("/kv", batch) if each["code"] >= 300]:
                raise ClusterFailed(f"a put has failed: {failed[0]}")

    def get(self, name: str, *paths: str, is_constant: bool = False) -> None:
        if self.is_selected(name):
            with self.measure(name, is_constant):
                for path in paths * (REPEATS if is_constant else 1):
                    fetch(self.order.port, "GET", path, timeout=WAIT_SECONDS)

    def monitor(self) -> None:
        """Measure the requests that the dashboard and Prometheus keep sending."""
        self.get("the dashboard's panels", *_DASHBOARD)
        self.get("GET /metrics", "/metrics")

    # -- the command line ------------------------------------------------------------------------

    def command(self, line: str, *more: object, is_constant: bool = False) -> bytes:
        """Measure ``uring LINE MORE`` without its start-up, and return its output."""
        runner = CliRunner(catch_exceptions=False)
        runner.invoke(uring_command, [line.split()[0], "--help"])  # imports the command
        with self.measure(f"uring {line}", is_constant):
            done = runner.invoke(uring_command, [*line.split(), *map(str, more)])
        if done.exit_code:
            raise ClusterFailed(f"uring {line}: {done.stderr}")
        return done.stdout_bytes

    def show(self, line: str, *more: object, is_constant: bool = False) -> None:
        """Like :meth:`command`, for one that changes nothing, and so can be left out."""
        if self.is_selected(f"uring {line}"):
            self.command(line, *more, is_constant=is_constant)

    # -- waiting ---------------------------------------------------------------------------------

    def wait_for(self, what: str, check: Callable[[], object]) -> None:
        for _ in _polls(what):
            with suppress(ConnectionError):
                if check():
                    return
            time.sleep(_POLL_SECONDS)

    async def until(self, what: str, check: Callable[[], object]) -> None:
        for _ in _polls(what):
            if check():
                return
            await asyncio.sleep(_POLL_SECONDS)

    def environment(self) -> dict[str, str]:
        """Return the environment of further clients, which then use the same checkout."""
        return dict(os.environ)


async def in_waves[T, R](call: Callable[[T], Awaitable[R]], arguments: Sequence[T]) -> list[R]:
    """Call with each argument, with the same concurrency at every size."""
    results = []
    for wave in slices(arguments, CONCURRENCY):
        results += await asyncio.gather(*map(call, wave))
    return results


def _polls(what: str) -> Iterator[None]:
    end = time.monotonic() + WAIT_SECONDS
    while time.monotonic() < end:
        yield
    raise ClusterFailed(f"{what} took more than {WAIT_SECONDS} s")
