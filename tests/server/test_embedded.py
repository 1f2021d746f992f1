"""A node inside another program."""

import re
import socket
import subprocess
import sys
import threading
from pathlib import Path

import treq
from twisted.application.internet import TCPServer
from twisted.internet import reactor
from twisted.internet.defer import Deferred
from twisted.internet.protocol import Factory
from twisted.logger import Logger
from twisted.trial.unittest import TestCase

from contrib import ROOT
from contrib.cluster import free_ports
from tests.selection import slow
from tests.support.waiting import TEST_SECONDS, WAIT_SECONDS
from uring.client import Client
from uring.errors import NodeFailure, Unavailable, stops_node_on_error
from uring.raft_node.backup.directory import Archive
from uring.server import service
from uring.server.embedded import EmbeddedNode, StartFailed

HOST_STATE = """
import gc, resource, signal, sys, threading, time
from twisted.internet import reactor
from twisted.logger import globalLogBeginner, globalLogPublisher
from twisted.python import log

resource.setrlimit(resource.RLIMIT_NOFILE, (900, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))

def state():
    return (
        abs(reactor.seconds() - time.time()) < 60,
        sys.getswitchinterval(), gc.get_threshold(), gc.get_freeze_count(),
        resource.getrlimit(resource.RLIMIT_NOFILE),
        signal.getsignal(signal.SIGHUP),
        log.callWithLogger, globalLogBeginner.beginLoggingTo,
        list(globalLogPublisher._observers),
        [each for each in threading.enumerate() if isinstance(each, threading.Timer)],
    )

before = state()
import atexit
atexit.register(lambda: print("unchanged" if state() == before else (before, state())))
"""

OWNER_STOPS = """
import sys
from twisted.internet.task import deferLater, react
from uring.server import process

async def main(reactor):
    process.STOP_SECONDS = 0.1
    options = process.Options()
    options.parseOptions(["-b", "-e", sys.argv[1], "--journal-mb=16"])
    node = process.makeService(options)
    node.startService()
    await node.stopService()
    await deferLater(reactor, 0.5)
    print("alive")

react(main)
"""


class EmbeddedNodeTests(TestCase):
    timeout = TEST_SECONDS

    def setUp(self):
        self.path = Path(self.mktemp()).absolute()
        self.path.mkdir()
        self.endpoint = f"127.0.0.1:{free_ports(1)[0]}"
        self.failed = Deferred()
        self.node = EmbeddedNode(
            *("-b", "-e", self.endpoint, "-d", str(self.path / "data"), "--journal-mb=16"),
            on_failure=self.failed.callback,
        )
        self.addCleanup(self.node.stopService)

    async def start(self):
        self.node.startService()
        await self.node.wait_until_ready()

    @slow
    async def test_node_stops_while_the_disk_of_its_backups_hangs(self):
        hanging, released = Deferred(), threading.Event()
        self.addCleanup(released.set)

        def kept(archive):
            reactor.callFromThread(hanging.callback, None)
            released.wait()
            return []

        self.patch(Archive, "kept", kept)
        self.patch(service, "ARCHIVE_STOP_SECONDS", 0.1)
        node = EmbeddedNode(
            *("-b", "-e", self.endpoint, "-d", str(self.path / "data"), "--journal-mb=16"),
            *("--backup-dir", str(self.path), "--backup-interval-s=1"),
            on_failure=self.failed.callback,
        )
        node.startService()
        await hanging
        await node.stopService()
        await self.start()  # the port and the data directory are free

    def run_program(self, text, *arguments):
        done = subprocess.run(
            [sys.executable, "-c", text, *arguments],
            cwd=self.path,
            capture_output=True,
            text=True,
            timeout=WAIT_SECONDS,
        )
        self.assertEqual(done.returncode, 0, done.stderr)
        return done.stdout

    @slow
    async def test_data_survives_a_restart(self):
        await self.start()
        async with Client(self.endpoint) as client:
            await client.put("a", "1")
        await self.node.stopService()
        with self.assertRaises(Unavailable):
            await self.node.wait_until_ready()
        await self.start()
        async with Client(self.endpoint) as client:
            self.assertEqual(await client.get("a"), "1")

    @slow
    async def test_port_in_use(self):
        """A start that fails releases the data directory, so that the next one can succeed."""
        host, port = self.endpoint.split(":")
        with socket.create_server((host, int(port))):
            error = self.assertRaises(StartFailed, self.node.startService)
        self.assertIn("cannot listen", str(error))
        await self.node.stopService()
        await self.start()

    @slow
    async def test_a_child_does_not_listen_before_the_node_serves(self):
        (port,) = free_ports(1)
        node = EmbeddedNode("-e", self.endpoint, "-d", str(self.path / "new"), "--journal-mb=16")
        TCPServer(port, Factory(), interface="127.0.0.1").setServiceParent(node)
        node.privilegedStartService()
        node.startService()
        self.addCleanup(node.stopService)
        self.assertRaises(ConnectionRefusedError, socket.create_connection, ("127.0.0.1", port))

    @slow
    async def test_fatal_error(self):
        """A fatal error stops the node and is reported, and the reactor continues."""
        await self.start()

        @stops_node_on_error
        def fail():
            raise OSError("the disk is gone")

        reactor.callLater(0, fail)
        self.assertIn("the disk is gone", await self.failed)
        self.assertFalse(self.node.running)
        self.flushLoggedErrors(NodeFailure)
        await self.start()

    async def test_warnings_of_the_host_are_private(self):
        await self.start()
        Logger("shop").warn("card 1234 was refused")
        Logger("uring.peers").warn("a peer was refused")
        response = await treq.get(f"http://{self.endpoint}/warnings", persistent=False)
        texts = [each["text"] for each in (await response.json())["warnings"]]
        self.assertIn("a peer was refused", texts)
        self.assertNotIn("card 1234 was refused", texts)

    @slow
    def test_example(self):
        """The example in the manual runs, and leaves the process as it was."""
        text = (ROOT / "docs/reference/plugin.md").read_text()
        example = re.search(r"```python\n(.*?)```", text, re.DOTALL)[1]
        output = self.run_program(HOST_STATE + example.replace("127.0.0.1:8081", self.endpoint))
        self.assertEqual(output, "blue\nthe program continues\nunchanged\n")

    @slow
    def test_stop_of_a_node_that_owns_the_process(self):
        """The process continues if only the service is stopped, and not the reactor."""
        self.assertEqual(self.run_program(OWNER_STOPS, self.endpoint), "alive\n")
