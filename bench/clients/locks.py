"""Measures a free lock of uring, with one and three nodes, beside those of Redis and PostgreSQL.

    python -m bench.clients.locks --rounds 5 --seconds 1

Each system has one blocking client, which acquires and releases a lock again and again.  Redis and
PostgreSQL are single servers, and write nothing to the disk for a lock.  The clients take turns
within each round.
"""

import argparse
import shutil
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from importlib.util import find_spec
from pathlib import Path
from socket import create_connection
from subprocess import DEVNULL, Popen
from tempfile import TemporaryDirectory

from bench.clients.workloads import Client, repeat
from bench.cluster import Cluster
from bench.report import spread
from bench.uring import Uring
from contrib.blocking_cluster import BlockingCluster
from contrib.cluster import free_ports
from contrib.disks import Folder
from tests.support.postgres import find_programs, running_postgres


class Server(Cluster):
    """A single server that is started elsewhere.  Its CPU time is not measured."""

    def __init__(self, name: str, port: int) -> None:
        super().__init__(Path(), Folder)
        self.name = name
        self.ports = [port]

    def leader(self) -> int:
        """See Cluster."""
        return 0


@contextmanager
def three_nodes(directory: Path) -> Iterator[Client]:
    cluster = Uring(directory, Folder)
    try:
        cluster.start()
        yield Client("sync", cluster)
    finally:
        cluster.stop()


@contextmanager
def one_node(directory: Path) -> Iterator[Client]:
    (port,) = free_ports(1)
    with BlockingCluster(directory, [port]):
        yield Client("sync", Server("one node", port))


@contextmanager
def redis(directory: Path) -> Iterator[Client]:
    (port,) = free_ports(1)
    server = Server("redis", port)
    command = ["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--save", ""]
    with Popen(command, cwd=directory, stdout=DEVNULL) as process:
        try:
            server.wait_for("the start", partial(create_connection, ("127.0.0.1", port))).close()
            yield Client("redis", server, scheme="redis://")
        finally:
            process.kill()


@contextmanager
def postgresql(directory: Path) -> Iterator[Client]:
    with running_postgres() as found:
        scheme = f"postgresql://{found.user}@"
        yield Client("psycopg", Server("postgresql", found.port), scheme=scheme)


SYSTEMS = {
    "uring, three nodes": three_nodes,
    "uring, one node": one_node,
    "Redis": redis,
    "PostgreSQL": postgresql,
}


def missing() -> list[str]:
    """Return the programs and libraries that are not installed."""
    found = {
        "Debian's redis-server": shutil.which("redis-server"),
        "Debian's postgresql": find_programs(),
        "the extra bench": find_spec("redis") and find_spec("psycopg"),
    }
    return [name for name, place in found.items() if not place]


def table(rounds: list[list[float]]) -> str:
    """Return the rates of each round as Markdown, with the ratios to uring within a round."""
    lines = ["| | locks per second | ratio to three nodes | ratio to one node |", "|---" * 4 + "|"]
    for place, name in enumerate(SYSTEMS):
        cells = [[rates[place] for rates in rounds]]
        for own in (0, 1):
            cells.append([rates[place] / rates[own] for rates in rounds if place > own])
        lines.append(f"| {name} | {' | '.join(map(spread, cells))} |")
    return "\n".join(lines)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=1.0)
    options = parser.parse_args()
    if names := missing():
        sys.exit(f"install {' and '.join(names)} first")
    with ExitStack() as stack:
        clients = []
        for start in SYSTEMS.values():
            directory = stack.enter_context(TemporaryDirectory(prefix="bench-", dir="."))
            clients.append(stack.enter_context(start(Path(directory).absolute())))
        rounds = [repeat(clients, options.seconds, "lock") for _ in range(options.rounds)]
    print(table([[each["rate"] for each in figures] for figures in rounds]))


if __name__ == "__main__":
    main()
