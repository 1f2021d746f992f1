"""Local clusters with a ``RaftClient`` for each node, their JSON files, and free ports."""

import fcntl
import json
import os
import shutil
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from random import SystemRandom
from tempfile import gettempdir
from typing import Any

from contrib.clients import RaftClient
from uring.cli.local_cluster import cluster as local
from uring.cli.local_cluster.cluster import Node as Node
from uring.cli.local_cluster.cluster import PortTaken as PortTaken
from uring.cli.local_cluster.cluster import require_free as require_free
from uring.cli.local_cluster.server import UringServer

PORTS = range(10_000, 32_000)
"""These ports are below those that the kernel assigns to clients."""
_NEXT_PORT = Path(gettempdir(), f"uring-next-port-{os.getuid()}")


def free_ports(count: int) -> list[int]:
    """Return consecutive ports that are free, and were not returned recently.

    A port also looks free while its node is starting or stopped.  So all processes of a user share
    a counter, and a port is returned again only after all others.
    """
    descriptor = os.open(_NEXT_PORT, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o600)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX)
        end = int.from_bytes(os.read(descriptor, 2)) or SystemRandom().choice(PORTS)
        while True:
            first = end if end + count in PORTS else PORTS.start
            end = first + count
            with suppress(PortTaken):
                require_free("127.0.0.1", range(first, end))
                os.pwrite(descriptor, end.to_bytes(2), 0)
                return list(range(first, end))
    finally:
        os.close(descriptor)


class ConfigError(Exception):
    """A cluster file that cannot be used; the text says where and why."""


def rotate[Item](items: Sequence[Item]) -> list[Item]:
    """Return ``items`` with the first one moved to the end."""
    return [*items[1:], *items[:1]]


def read_config(path: Path | str) -> list[Node]:
    """Read a cluster file: ``[{"port": 8081, "id": "1", "bootstrap": true}, ...]``.

    Raises ConfigError if it is not one, or repeats an id or a port, or not exactly one node
    founds the cluster.
    """
    try:
        entries = json.loads(Path(path).read_text("utf-8"))
        nodes = [
            Node(int(entry["port"]), int(entry["id"]), bool(entry.get("bootstrap", False)))
            for entry in entries
        ]
    except (OSError, ValueError, KeyError, TypeError, AttributeError) as error:
        raise ConfigError(f"{path}: {type(error).__name__}: {error}") from error
    if len({node.node_id for node in nodes}) != len(nodes):
        raise ConfigError(f"{path}: two nodes have the same id")
    if len({node.port for node in nodes}) != len(nodes):
        raise ConfigError(f"{path}: two nodes have the same port")
    if sum(node.bootstrap for node in nodes) != 1:
        raise ConfigError(f"{path}: exactly one node must have bootstrap: true")
    return nodes


def wipe(server: UringServer) -> None:
    """Delete the node's data directory.  As a safeguard, it must be named raft-leveldb-*."""
    if server.running:
        raise RuntimeError(f"node {server.node_id} is running")
    if not server.data_dir.name.startswith("raft-leveldb-"):
        raise ValueError(f"{server.data_dir} is not named raft-leveldb-*: not deleted")
    shutil.rmtree(server.data_dir, ignore_errors=True)


class Cluster(local.Cluster):
    """A cluster of this machine, each of whose ``clients`` is a RaftClient."""

    clients: list[RaftClient]

    def client_of(self, server: UringServer) -> RaftClient:
        """Return a client of one node."""
        return RaftClient(
            server.port,
            host=server.host,
            scheme="http://",
            node_id=server.node_id,
            reactor=self._reactor,
        )

    @classmethod
    def on_free_ports(cls, count: int, directory: Path | str, **more: Any) -> Cluster:
        """Describe a cluster of ``count`` nodes, which node 1 founds."""
        ports = enumerate(free_ports(count), 1)
        return cls([Node(port, id_, id_ == 1) for id_, port in ports], directory, **more)

    @classmethod
    def configure(cls, path: Path | str, directory: Path | str = ".", **more: Any) -> Cluster:
        """Describe the cluster of a cluster file."""
        return cls(read_config(path), directory, **more)
