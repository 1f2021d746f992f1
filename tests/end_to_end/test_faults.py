"""Processes in trouble: errors that nobody caught, a disk that fills, files that run out."""

import os
import resource
import sys
from pathlib import Path
from typing import Any

from twisted.internet.defer import Deferred
from twisted.internet.endpoints import TCP4ClientEndpoint
from twisted.internet.protocol import Factory
from twisted.internet.task import deferLater
from twisted.internet.utils import getProcessOutputAndValue

from contrib import SOURCE, RaftClient
from contrib.cluster import free_ports
from tests.end_to_end.base import ProcessTestCase
from tests.selection import slow
from tests.support.http import RawClient
from uring.errors import DiskFull

TWISTD = "from twisted.scripts.twistd import run; run()"
SWEEP = """
import uring.raft_node.peers.mesh as mesh
source = "def _sweep(self, count=[0]):\\n" \\
    "    count[0] += 1\\n" \\
    "    if count[0] > 1: raise ZeroDivisionError('planted')\\n" \\
    "    self._sweeping = self.clock.callLater(0.1, self._sweep)\\n"
names = {}
exec(compile(source, mesh.__file__, "exec"), names)
mesh.Mesh._sweep = mesh.stops_node_on_error(names["_sweep"])
"""
NO_THREADS = """
import threading
def start(self): raise RuntimeError("can't start new thread")
threading.Timer.start = start
"""
HANG = """
import time, uring.server.watchdog as watchdog
start = watchdog.Watchdog.startService
def hang(self):
    self.checks = 2
    start(self)
    from twisted.internet import reactor
    def stand_still():
        time.sleep(600)
    reactor.callLater(1, stand_still)
watchdog.Watchdog.startService = hang
"""
FULL = """
import shutil
from pathlib import Path
usage = shutil.disk_usage
shutil.disk_usage = lambda path: usage(path)._replace(free=int(Path("free").read_text() or 1 << 40))
"""


class FaultTestCase(ProcessTestCase):
    """Nodes that begin by running some lines of Python."""

    def words(self, port: int, planted: str, *words: str) -> list[str]:
        start = ["-c", planted + TWISTD, "-n", "--pidfile=", "uring"]
        return [*start, "-e", f"127.0.0.1:{port}", "-d", "data", "-b", *words]


class UnhandledTests(FaultTestCase):
    """A timer that ends."""

    @slow
    async def test_sweep_that_raises(self) -> None:
        """A node whose timer died ends with a non-zero code and the reason, not half dead."""
        (port,) = free_ports(1)
        out, err, code = await getProcessOutputAndValue(
            sys.executable,
            self.words(port, SWEEP),
            env={**os.environ, "PYTHONPATH": str(SOURCE)},
            path=str(self.directory),
        )
        self.assertEqual(code, 1)
        (line,) = [each for each in (out + err).decode().splitlines() if "uring stops" in each]
        self.assertIn("unhandled error", line)
        self.assertIn("planted", line)

    @slow
    async def test_no_memory_for_a_thread(self) -> None:
        """A node that must end does so, even if it is for want of memory and threads."""
        (port,) = free_ports(1)
        _, _, code = await getProcessOutputAndValue(
            sys.executable,
            self.words(port, NO_THREADS + SWEEP),
            env={**os.environ, "PYTHONPATH": str(SOURCE)},
            path=str(self.directory),
        )
        self.assertEqual(code, 1)


@slow
class HangTests(FaultTestCase):
    """A disk that stops for good within a sync that the reactor waits for."""

    async def test_reactor_that_hangs(self) -> None:
        """The process ends, and says where it stood, rather than let clients wait for ever."""
        (port,) = free_ports(1)
        out, err, code = await getProcessOutputAndValue(
            sys.executable,
            self.words(port, HANG),
            env={**os.environ, "PYTHONPATH": str(SOURCE)},
            path=str(self.directory),
        )
        self.assertEqual(code, 1)
        (line,) = [each for each in (out + err).decode().splitlines() if "uring stops" in each]
        self.assertIn("the reactor has been blocked for 2 s", line)
        self.assertIn("stand_still", line)


@slow
class SpaceTests(FaultTestCase):
    """A disk that fills up, and has room again."""

    async def test_507_and_back(self) -> None:
        """Writes get 507 below the reserve, reads and deletes go on, and it clears by itself."""
        (port,) = free_ports(1)
        free = self.directory / "free"
        free.write_text(str(1 << 40))
        server = self.server(1, port, [], bootstrap=True)
        words = self.words(port, FULL)
        self.patch(server, "command", lambda: [sys.executable, *words])
        before = Path.cwd()
        os.chdir(self.directory)  # where it looks for "free"
        try:
            server.start()
        finally:
            os.chdir(before)
        client = RaftClient(port, node_id=1, reactor=self.reactor)
        self.clients.append(client)
        await client.wait_until_up()
        await self.leader(client)
        await client.put("k", "v")
        free.write_text("1000")

        async def refused() -> bool:
            try:
                await client.put("l", "v")
            except DiskFull:
                return True
            return False

        await self.until(refused)
        self.assertEqual(await client.get("k"), "v")
        await client.rest.delete("k")
        self.assertEqual(len((await client.status())["faults"]), 1)
        free.write_text(str(1 << 40))

        async def taken() -> bool:
            return not await refused()

        await self.until(taken)
        self.assertEqual((await client.status())["faults"], [])


@slow
class DescriptorTests(FaultTestCase):
    """A node that runs out of file descriptors."""

    async def test_flood(self) -> None:
        """With too few files newcomers are turned away; peers and clients stay, nothing spins."""
        cluster = await self.formed(3)
        server, client = cluster.servers[0], cluster.clients[0]
        await client.put("k", "v")  # the node now has all its files open
        pid = server.pid()
        assert pid is not None
        used = len(os.listdir(f"/proc/{pid}/fd"))
        resource.prlimit(pid, resource.RLIMIT_NOFILE, (used + 10, used + 10))
        terms = [(await each.status())["term"] for each in cluster.clients]
        flood: list[Any] = []
        endpoint = TCP4ClientEndpoint(self.reactor, server.host, server.port)
        for _ in range(60):
            flood.append(await endpoint.connect(Factory.forProtocol(RawClient)))
        began, cpu = self.reactor.seconds(), self.cpu(pid)
        for number in range(10):
            await client.put(f"k{number}", "v")  # over the connection that it had
            await deferLater(self.reactor, 0.1, lambda: None)
        share = (self.cpu(pid) - cpu) / (self.reactor.seconds() - began)
        self.assertLess(share, 0.8, "it spins")
        self.assertEqual((await client.status())["connected"], [2, 3])
        for each in flood:
            each.transport.abortConnection()
        await Deferred.fromCoroutine(self.gone(flood))
        newcomer = RaftClient(server.port, reactor=self.reactor)
        self.clients.append(newcomer)
        await newcomer.wait_until_up()
        self.assertEqual([(await each.status())["term"] for each in cluster.clients], terms)
        self.assertTrue(server.running)

    async def gone(self, flood: list[Any]) -> None:
        for each in flood:
            await each.until_closed()

    def cpu(self, pid: int) -> float:
        """Return the seconds of CPU that a process has used."""
        fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")
