"""Base classes for tests with nodes and commands in real processes."""

import json
import os
import sys
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from twisted.internet.defer import Deferred, DeferredQueue
from twisted.internet.error import ProcessExitedAlready
from twisted.internet.protocol import ProcessProtocol
from twisted.internet.utils import getProcessOutputAndValue
from twisted.python.failure import Failure
from twisted.trial.unittest import TestCase

from contrib import SOURCE, Cluster, RaftClient, UringServer
from contrib.cluster import free_ports as free_ports
from tests.end_to_end import shared_clusters
from tests.support.disk import directory_in_memory
from tests.support.nodes import form
from tests.support.waiting import TEST_SECONDS, WAIT_SECONDS, in_time, until
from uring.client import delete_op

START_SECONDS = WAIT_SECONDS
REQUEST_SECONDS = 30.0
"""The timeout of requests that are expected to get an answer."""
SMALL_JOURNAL = "--journal-mb=16"


class ProcessTestCase(TestCase):
    """Starts nodes, and sees to it that none outlives its test."""

    timeout = TEST_SECONDS
    until = staticmethod(until)
    checks_findings = False
    """Set this if a finding about the machine's slow disk would fail the tests."""

    def setUp(self) -> None:
        from twisted.internet import reactor

        self.reactor: Any = reactor
        if self.checks_findings:
            self.directory = Path(self.enterContext(directory_in_memory()))
        else:
            self.directory = Path(self.mktemp()).absolute()
            self.directory.mkdir(parents=True)
        self.servers: list[UringServer] = []
        self.clients: list[RaftClient] = []

    async def tearDown(self) -> None:  # type: ignore[override]
        for client in self.clients:
            await client.close()
        for server in self.servers:
            if server.running:
                await server.die()

    def cluster(self, count: int, *options: str) -> Cluster:
        """Describe a cluster; start and join are up to the test."""
        cluster = self._describe(count, options)
        self.servers.extend(cluster.servers)
        self.clients.extend(cluster.clients)
        return cluster

    def _describe(self, count: int, options: Sequence[str] = ()) -> Cluster:
        return Cluster.on_free_ports(
            count, self.directory, options=(SMALL_JOURNAL, *options), reactor=self.reactor
        )

    async def formed(self, count: int, *options: str) -> Cluster:
        """Return a running cluster of ``count`` members."""
        return await form(self.cluster(count, *options))

    async def shared(self, count: int) -> Cluster:
        """Return a running cluster without keys, which other tests use before and after this one.

        The test may change only keys, leases and the leader, and must not expect certain
        revisions.  Other tests use :meth:`formed`.
        """
        assert not self.checks_findings, "a directory in memory does not outlive its test"
        cluster = shared_clusters.take(count)
        if cluster is None:
            cluster = self._describe(count)
            self.addCleanup(shared_clusters.give_back, cluster)
            return await form(cluster)
        self.addCleanup(shared_clusters.give_back, cluster)
        client = cluster.clients[0].rest

        async def emptied() -> bool:
            while items := (await client.page()).items:
                await client.txn(then=[delete_op(item.key) for item in items])
            return True

        await self.until(emptied)
        await self.leader(*cluster.clients)
        return cluster

    def server(
        self,
        node_id: int,
        port: int,
        peers: list[str],
        options: Sequence[str] = (),
        **more: Any,
    ) -> UringServer:
        """Describe one process on the directory of node ``node_id``."""
        server = UringServer(
            node_id,
            port,
            peers=peers,
            options=(SMALL_JOURNAL, *options),
            host="127.0.0.1",
            data_dir=self.directory / f"raft-leveldb-{node_id}",
            log_file=self.directory / f"node-{node_id}-{len(self.servers)}.log",
            reactor=self.reactor,
            **more,
        )
        self.servers.append(server)
        return server

    async def leader(self, *clients: RaftClient, after: int = 0) -> int:
        """Return the ID of the leader that all these nodes know, and that succeeds ``after``."""

        async def agreed() -> int:
            found = {(await client.status())["leader"] for client in clients}
            leader = found.pop() if len(found) == 1 else None
            return leader if leader and leader != after else 0

        return int(await self.until(agreed))


class Running(ProcessProtocol):
    """A client that goes on: what it prints, line by line, and its exit code."""

    def __init__(self) -> None:
        self.ended: Deferred[int] = Deferred()
        self._lines: DeferredQueue[str] = DeferredQueue()
        self._rest = b""

    def line(self) -> Deferred[str]:
        """Return the next line of the standard output."""
        return in_time(self._lines.get(), "a line of output")

    def signal(self, name: str) -> None:
        """Send a signal."""
        assert self.transport is not None
        self.transport.signalProcess(name)

    async def end(self, signal: str = "KILL") -> None:
        """End the process with ``signal``, if it is still running."""
        if not self.ended.called:
            with suppress(ProcessExitedAlready):
                self.signal(signal)
            await self.ended

    def outReceived(self, data: bytes) -> None:
        *lines, self._rest = (self._rest + data).split(b"\n")
        for each in lines:
            self._lines.put(each.decode())

    def errReceived(self, data: bytes) -> None:
        sys.stderr.write(data.decode())

    def processEnded(self, reason: Failure) -> None:
        ended: Any = reason.value
        self.ended.callback(ended.exitCode)


class CommandTestCase(ProcessTestCase):
    """Runs the command line client, as a process of its own."""

    endpoints = ""

    def _environment(self) -> dict[str, str]:
        own = {"URING_ENDPOINTS": self.endpoints, "URING_OUTPUT": "text"}
        return {**os.environ, "PYTHONPATH": str(SOURCE), **own}

    async def uring(self, *words: str, code: int = 0, warns: str = "") -> str:
        """Run the client, and return what it printed; its exit code must be ``code``.

        If it succeeds, its standard error output must be empty, or else contain ``warns``.
        """
        environment = self._environment() | {
            "URING_TIMEOUT": f"{REQUEST_SECONDS:g}" if code != 4 else "1"
        }
        out, err, found = await getProcessOutputAndValue(
            sys.executable, ["-m", "uring", *words], env=environment, path=str(self.directory)
        )
        self.assertEqual(found, code, f"{words}: {(out + err).decode()}")
        self.assertNotIn(b"Traceback", err)
        if warns:
            self.assertIn(warns, err.decode())
        else:
            self.assertTrue(code or not err, err)
        return str(out.decode())

    async def json(self, *words: str, code: int = 0, warns: str = "") -> Any:
        return json.loads(await self.uring("-o", "json", *words, code=code, warns=warns))

    def begin(self, *words: str, terminal: bool = False) -> Running:
        """Start the client, on a terminal of its own if need be, and let it run."""
        running = Running()
        command = [sys.executable, "-m", "uring", *words]
        self.reactor.spawnProcess(
            running,
            sys.executable,
            command,
            self._environment(),
            str(self.directory),
            usePTY=terminal,
        )
        self.addCleanup(running.end, "TERM")
        return running
