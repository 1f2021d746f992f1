"""Notifications for the service manager, and the files for it."""

import json
import os
import re
import shutil
import socket
import subprocess
import sys
from pathlib import Path

from twisted.internet.task import Clock
from twisted.internet.testing import MemoryReactorClock
from twisted.internet.utils import getProcessOutputAndValue
from twisted.trial.unittest import SkipTest, SynchronousTestCase, TestCase

from contrib import ROOT, SOURCE
from tests.selection import slow
from tests.support.waiting import WAIT_SECONDS
from uring.raft_node.peers.address import advertised
from uring.server.options import Options
from uring.server.security import secure
from uring.server.systemd import SystemdNotifier

DEPLOYMENT = SOURCE / "uring" / "server" / "deployment"


class SystemdNotifierTests(SynchronousTestCase):
    def setUp(self) -> None:
        self.path = os.path.relpath(self.mktemp())
        self.channel = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self.addCleanup(self.channel.close)
        # The path of a socket has at most 107 bytes.
        self.name = f"@uring-test-{os.getpid()}-{id(self)}"
        self.channel.bind("\0" + self.name[1:])
        self.channel.setblocking(False)
        self.clock = Clock()

    def told(self) -> list[str]:
        found = []
        while True:
            try:
                found.append(self.channel.recv(4096).decode())
            except BlockingIOError:
                return found

    def notifier(self, **environment: str) -> SystemdNotifier:
        environment = {"NOTIFY_SOCKET": self.name, **environment}
        return SystemdNotifier(self.clock, "serves at a:1", environment)

    def test_ready_and_stopping(self) -> None:
        """The manager is told when the node serves, and when it stops."""
        notifier = self.notifier()
        notifier.startService()
        notifier.stopService()
        self.assertEqual(self.told(), ["READY=1\nSTATUS=serves at a:1", "STOPPING=1"])
        self.assertEqual(self.clock.getDelayedCalls(), [])

    def test_watchdog(self) -> None:
        """Signs of life come twice as often as they are wanted, until it stops."""
        notifier = self.notifier(WATCHDOG_USEC="4000000")
        notifier.startService()
        self.told()
        self.clock.pump([1.0] * 4)
        self.assertEqual(self.told(), ["WATCHDOG=1"] * 2)
        notifier.stopService()
        self.told()
        self.clock.pump([1.0] * 4)
        self.assertEqual(self.told(), [])

    def test_nobody(self) -> None:
        """Without a manager, or with one that is gone or means another process, nothing happens."""
        SystemdNotifier(self.clock, "", {}).startService()
        SystemdNotifier(self.clock, "", {"NOTIFY_SOCKET": "/nonexistent"}).startService()
        other = self.notifier(WATCHDOG_USEC="4000000", WATCHDOG_PID="1")
        self.assertIsNone(other.period)
        self.assertIsNone(self.notifier(WATCHDOG_USEC="x").period)


class FileTests(TestCase):
    async def checked(self, *command: str) -> str:
        program = shutil.which(command[0])
        if program is None:
            raise SkipTest(f"{command[0]} is not installed")
        out, err, code = await getProcessOutputAndValue(program, command[1:], env=dict(os.environ))
        text = (out + err).decode()
        self.assertEqual(code, 0, text)
        return text

    @slow
    async def test_systemd(self) -> None:
        """systemd accepts the units."""
        directory = Path(self.mktemp()).absolute()
        directory.mkdir()
        for name in ("uring.service", "uring.socket"):
            text = (DEPLOYMENT / "systemd" / name).read_text()
            (directory / name).write_text(text.replace("/opt/uring/bin/twist", "/bin/true"))
        said = await self.checked(
            "systemd-analyze", "verify", *map(str, sorted(directory.iterdir()))
        )
        self.assertNotIn(str(directory), said)

    def test_settings_of_the_socket_unit(self) -> None:
        """A node starts with the settings that the comment of the socket unit shows."""
        text = (DEPLOYMENT / "systemd" / "uring.socket").read_text()
        path = Path(self.mktemp())
        path.write_text("\n".join(re.findall(r"^# +([a-z]+ = .*)", text, re.MULTILINE)))
        self.patch(os, "environ", {})
        options = Options()
        options.parseOptions(["--config", str(path)])
        self.assertTrue(options.settings.endpoint.startswith("systemd:"))
        secure(options.settings, MemoryReactorClock())
        self.assertIn(f"ListenStream={advertised(options.settings.advertise or '')}\n", text)

    @slow
    def test_health_check_of_the_container(self) -> None:
        """A node that expects TLS answers the health check with an error, and is healthy."""
        text = (ROOT / "contrib" / "container" / "Containerfile").read_text()
        program = json.loads(text.split("    CMD ", 1)[1].splitlines()[0])[2]
        with socket.create_server(("127.0.0.1", 0)) as server:
            server.settimeout(WAIT_SECONDS)
            environment = {**os.environ, "URING_HEALTH": f"127.0.0.1:{server.getsockname()[1]}"}
            process = subprocess.Popen([sys.executable, "-c", program], env=environment)
            connection, _ = server.accept()
            with connection:
                connection.recv(4096)
                connection.sendall(b"HTTP/1.1 400 Bad Request\r\nContent-Length: 0\r\n\r\n")
                self.assertEqual(process.wait(WAIT_SECONDS), 0)

    def test_example_configuration(self) -> None:
        """The example file is one that a node takes."""
        self.patch(os, "environ", {})
        options = Options()
        options.parseOptions(["--config", str(DEPLOYMENT / "uring.toml")])
        self.assertEqual(options.settings.node_id, 1)
        self.assertEqual(len(options.settings.peers), 2)
