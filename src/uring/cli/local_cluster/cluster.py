"""Starts and stops a multi-node cluster on this machine."""

import socket
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import Any

from attrs import frozen
from twisted.internet.defer import Deferred, DeferredList, FirstError
from twisted.internet.task import deferLater

from uring.cli.init.folders import ClusterFolder
from uring.cli.local_cluster.server import NodeStopped, UringServer, default_reactor
from uring.client import Client
from uring.errors import UringError
from uring.utils.inputs.addresses import PLAIN
from uring.utils.inputs.files import read_secret

POLL_SECONDS = 0.05
START_SECONDS = 60.0
"""The startup timeout.  It is generous, because nodes start slowly on a busy machine."""


class PortTaken(Exception):
    """A port that a new node needs is already in use."""


@frozen
class Node:
    """The settings that differ between a cluster's nodes."""

    port: int
    node_id: int
    bootstrap: bool
    options: Sequence[str] = ()


def data_of(directory: Path, node_id: int) -> Path:
    return directory / f"raft-leveldb-{node_id}"


def require_free(host: str, ports: Iterable[int]) -> None:
    """Raise PortTaken for the first of ``ports`` that cannot be bound."""
    for port in ports:
        with socket.socket() as probe:
            # Use SO_REUSEADDR as the nodes do, so that a port in TIME_WAIT counts as free.
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            try:
                probe.bind((host, port))
            except OSError as error:
                raise PortTaken(
                    f"port {port} on {host} cannot be used ({error.strerror}): "
                    "stop what listens there, for example another cluster, and start again"
                ) from error


async def wait_for(
    reactor: Any, client: Any, accept: Callable[[dict[str, Any]], bool], timeout: float
) -> dict[str, Any]:
    """Poll a node's status until ``accept(status)`` is true, and return that status.

    After ``timeout`` seconds, raises TimeoutError with the last status or error.
    """
    end = reactor.seconds() + timeout
    while True:
        last: Any
        try:
            last = await client.status()
            if accept(last):
                return last  # type: ignore[no-any-return]
        except UringError as error:
            last = error
        if reactor.seconds() >= end:
            raise TimeoutError(f"{client.address} after {timeout:g} s: {last}")
        await deferLater(reactor, POLL_SECONDS)


class Cluster:
    """A cluster on this machine.  Each node's data is in ``directory``/raft-leveldb-ID."""

    scheme = ""
    """The URL scheme to prepend to a node's address: "https://" or empty."""
    ca: str | None = None
    token_file: str | None = None

    def __init__(
        self,
        nodes: Sequence[Node],
        directory: Path | str = ".",
        *,
        options: Sequence[str] = (),
        host: str = "127.0.0.1",
        reactor: Any = None,
    ) -> None:
        """Configure the nodes without starting them.  ``options`` are passed to every node."""
        self._reactor = reactor or default_reactor()
        self.host = host
        self.directory = Path(directory).absolute()
        self.servers: list[UringServer] = [
            UringServer(
                node.node_id,
                node.port,
                # Rotate the peer list, so that the nodes do not all contact the same peer first.
                peers=[f"{host}:{other.port}" for other in (*nodes[place + 1 :], *nodes[:place])],
                bootstrap=node.bootstrap,
                host=host,
                data_dir=data_of(self.directory, node.node_id),
                log_file=self.directory / f"node-{node.node_id}.log",
                options=(*options, *node.options),
                reactor=self._reactor,
            )
            for place, node in enumerate(nodes)
        ]
        self.clients: list[Any] = [self.client_of(server) for server in self.servers]

    def client_of(self, server: UringServer) -> Any:
        return Client(PLAIN + server.address, reactor=self._reactor, retry=False)

    async def start(self, timeout: float = START_SECONDS) -> None:
        """Start all nodes, and wait until each one responds to /status.

        Raises PortTaken before starting any node, NodeStopped if a node exits during startup, or
        TimeoutError if a node does not respond.
        """
        require_free(self.host, [server.port for server in self.servers])
        self.directory.mkdir(parents=True, exist_ok=True)
        for server in self.servers:
            server.start()
        await self._while_running(Deferred.fromCoroutine(self._wait(lambda status: True, timeout)))

    async def join(self, timeout: float = START_SECONDS) -> None:
        """Add all nodes as members, and wait until each knows all the members and a leader.

        After a restart, the nodes are already members, so nothing changes.
        """
        await self._while_running(Deferred.fromCoroutine(self._join(timeout)))

    async def _wait(self, accept: Callable[[dict[str, Any]], bool], timeout: float) -> None:
        for client in self.clients:
            await wait_for(self._reactor, client, accept, timeout)

    async def _add_members(self, timeout: float) -> None:
        end = self._reactor.seconds() + timeout
        founder = self.clients[[server.bootstrap for server in self.servers].index(True)]
        await wait_for(self._reactor, founder, lambda status: bool(status.get("leader")), timeout)
        for server in self.servers:
            if not server.bootstrap:
                await self._add(founder, server.node_id, server.advertise or server.address, end)

    async def _join(self, timeout: float) -> None:
        end = self._reactor.seconds() + timeout
        await self._add_members(timeout)
        await self._wait(
            lambda status: (
                bool(status.get("leader")) and len(status["members"]) >= len(self.servers)
            ),
            max(0.1, end - self._reactor.seconds()),
        )

    async def _add(self, founder: Any, node_id: int, address: str, end: float) -> None:
        """Add one member, retrying while there is no leader or another change is in progress.

        Adding a member is idempotent, so an unknown outcome is retried too.
        """
        while True:
            try:
                return await founder.register(node_id, address)
            except UringError:
                if self._reactor.seconds() >= end:
                    raise
            await deferLater(self._reactor, POLL_SECONDS)

    async def _while_running(self, work: Deferred[None]) -> None:
        """Wait for ``work``.  Raises NodeStopped if a node exits first."""
        waiting: list[Deferred[Any]] = [work, *(server.ended() for server in self.servers)]
        first = DeferredList(
            waiting, fireOnOneCallback=True, fireOnOneErrback=True, consumeErrors=True
        )
        try:
            code, place = await first
        except FirstError as error:
            error.subFailure.raiseException()
        finally:
            for each in waiting:
                each.cancel()
        if place:
            server = self.servers[place - 1]
            text = f"node {server.node_id} stopped with exit code {code}:\n{server.output()}"
            raise NodeStopped(text)

    async def stop(self, timeout: float = 5.0) -> None:
        """Stop every node, and close every client."""
        for client in self.clients:
            await client.close()
        stopping = [Deferred.fromCoroutine(server.stop(timeout)) for server in self.servers]
        await DeferredList(stopping, consumeErrors=True)


class _ConfiguredServer(UringServer):
    def arguments(self) -> list[str]:
        return ["--config", str(self.data_dir.parent / "uring.toml")]


class SecureCluster(Cluster):
    """A cluster with TLS and tokens, run from the files that ``uring init`` writes.

    The constructor raises ValueError if those files are invalid.
    """

    scheme = "https://"

    def __init__(self, folder: ClusterFolder, reactor: Any) -> None:
        super().__init__((), folder.path, reactor=reactor)
        self.ca = str(folder.admin / "ca.pem")
        self.token_file = str(folder.admin / "token")
        self._token = read_secret(self.token_file, self.token_file)
        self.servers = [
            _ConfiguredServer(
                node_id,
                address.port,
                host=address.host,
                data_dir=folder.node(node_id) / "data",
                log_file=self.directory / f"node-{node_id}.log",
                reactor=reactor,
            )
            for node_id, address in folder.addresses().items()
        ]
        self.clients = [self.client_of(server) for server in self.servers]

    def client_of(self, server: UringServer) -> Any:
        endpoint = self.scheme + server.address
        return Client(endpoint, reactor=self._reactor, retry=False, ca=self.ca, token=self._token)

    async def _add_members(self, timeout: float) -> None:
        """Do nothing: these nodes form their cluster from the ``initial-cluster`` option."""
