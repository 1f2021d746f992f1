"""``uring up`` as a newcomer uses it: what it prints is copied, and works."""

import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import threading
import time
from pathlib import Path

from twisted.trial.unittest import TestCase

from contrib import SOURCE
from contrib.cluster import free_ports
from tests.selection import real_starts, slow
from tests.support.waiting import TEST_SECONDS, WAIT_SECONDS, TimedOut


@real_starts
class UpTests(TestCase):
    timeout = TEST_SECONDS

    def setUp(self) -> None:
        self.folder = Path(self.mktemp()).absolute()
        self.folder.mkdir()
        (self.folder / "elsewhere").mkdir()
        # The variables of this process may name another cluster.
        self.environment = {
            **{name: value for name, value in os.environ.items() if not name.startswith("URING_")},
            "PYTHONPATH": str(SOURCE),
            # Other tests, and the user, may run clusters or have settings.
            "URING_UP_DIR": str(self.folder / "running"),
            "XDG_CONFIG_HOME": str(self.folder / "settings"),
        }

    def up(self, port: int, *options: str) -> tuple[subprocess.Popen[str], str]:
        """Start a cluster; return its process, and what it printed when it was ready."""
        process = subprocess.Popen(
            [sys.executable, "-m", "uring", "up", "--port", str(port), *options],
            cwd=self.folder,
            env=self.environment,
            stdout=subprocess.PIPE,
            text=True,
        )
        self.addCleanup(process.wait, WAIT_SECONDS)
        self.addCleanup(process.terminate)
        assert process.stdout is not None
        self.addCleanup(process.stdout.close)
        printed = ""
        for line in process.stdout:
            printed += line
            if " watch " in line:
                return process, printed
        return self.fail(f"it ended: {printed}")

    def shell(self, command: str, folder: str = "", code: int = 0) -> str:
        """Run a command as it was printed, from any folder."""
        done = subprocess.run(
            command,
            shell=True,
            cwd=self.folder / folder,
            env=self.environment,
            capture_output=True,
            text=True,
            timeout=WAIT_SECONDS,
            check=False,
        )
        self.assertEqual(done.returncode, code, done.stderr)
        return done.stdout + done.stderr

    def watch(self, command: str, text: str) -> None:
        """Run a command that was printed until it prints ``text``; it must not end by itself."""
        with subprocess.Popen(
            command,
            shell=True,
            cwd=self.folder,
            env=self.environment,
            stdout=subprocess.PIPE,
            text=True,
            start_new_session=True,
        ) as process:
            # A watch that prints nothing is ended, too.
            deadline = time.monotonic() + WAIT_SECONDS
            timer = threading.Timer(WAIT_SECONDS, os.killpg, (process.pid, signal.SIGKILL))
            timer.start()
            try:
                assert process.stdout is not None
                found = next((line for line in process.stdout if text in line), "")
                if time.monotonic() >= deadline:
                    raise TimedOut(f"{command} has not printed {text!r}")
                self.assertIn(text, found)
                self.assertRaises(subprocess.TimeoutExpired, process.wait, 1)
            finally:
                timer.cancel()
                os.killpg(process.pid, signal.SIGTERM)

    @slow
    def test_copied_commands(self) -> None:
        """The printed commands work as they are; the data is there again after a restart."""
        port = free_ports(3)[0]
        process, printed = self.up(port)
        self.assertIn(f"http://127.0.0.1:{port}/", printed)
        put, get, watch = re.findall(r"^  (\S.* (?:put|get|watch) .*)$", printed, re.MULTILINE)
        self.assertIn("*", (self.folder / "uring-data" / ".gitignore").read_text().split())
        self.shell(put)
        self.assertIn("hello", self.shell(get, "elsewhere"))
        self.watch(watch, "hello")
        again = self.shell(f"{sys.executable} -m uring up --port {port + 2} -d other", code=6)
        self.assertIn(f"port {port + 2} ", again)
        self.assertFalse((self.folder / "other").exists())
        again = self.shell(f"{sys.executable} -m uring up", code=6)
        self.assertIn(f"already running: http://127.0.0.1:{port}/", again)
        process.send_signal(signal.SIGINT)
        self.assertEqual(process.wait(WAIT_SECONDS), 0)
        for node in (1, 2, 3):
            log = (self.folder / "uring-data" / f"node-{node}.log").read_text()
            self.assertIn("Server Shut Down", log.splitlines()[-1])
        process, _ = self.up(free_ports(3)[0])
        self.assertIn("hello", self.shell(get))
        process.terminate()
        self.assertEqual(process.wait(WAIT_SECONDS), 0)

    @slow
    def test_the_nodes_authenticate_each_other_so_that_tokens_cannot_be_bypassed(self) -> None:
        port = free_ports(3)[0]
        self.up(port)
        uring = f"{sys.executable} -m uring"
        self.environment["URING_TOKEN"] = self.shell(
            f"{uring} token add a --role admin --text"
        ).strip()
        report = self.shell(f"{uring} doctor --text || true")
        self.assertIn("Leader", report)
        self.assertNotIn("pose as another node", report)
        secret = self.folder / "uring-data" / "peer-secret"
        self.assertEqual(secret.stat().st_mode & 0o777, 0o600)

    @slow
    def test_a_copy_is_refused_while_the_original_runs_but_moves_beside_another_cluster(self):
        port = free_ports(3)[0]
        uring = f"{sys.executable} -m uring"
        original, _ = self.up(port)
        self.shell(f"{uring} put greeting hello")
        token = self.shell(f"{uring} token add a --role admin --text").strip()
        original.terminate()
        original.wait(WAIT_SECONDS)
        shutil.copytree(self.folder / "uring-data", self.folder / "copy")
        self.environment["URING_TOKEN"] = token
        original, _ = self.up(port)
        refusal = self.shell(f"{uring} up -d copy --port {free_ports(3)[0]}", code=6)
        self.assertIn(f"already running at 127.0.0.1:{port}", refusal)
        original.terminate()
        original.wait(WAIT_SECONDS)
        self.up(port, "-d", "unrelated")
        self.up(free_ports(3)[0], "-d", "copy")
        self.assertIn("hello", self.shell(f"{uring} get greeting"))

    @slow
    def test_secure_cluster_starts_and_stops(self) -> None:
        port = free_ports(3)[0]
        process, printed = self.up(port, "--secure")
        self.assertIn(f"https://127.0.0.1:{port}/", printed)
        process.terminate()
        self.assertEqual(process.wait(WAIT_SECONDS), 0)

    @slow
    def test_secure(self) -> None:
        """Commands and programs find the authority and the token, also after a restart."""
        port = free_ports(3)[0]
        process, printed = self.up(port, "--secure")
        self.assertIn(f"https://127.0.0.1:{port}/", printed)
        put, get, _ = re.findall(r"^  (\S.* (?:put|get|watch) .*)$", printed, re.MULTILINE)
        self.shell(put)
        without_token = f"{get} -e https://127.0.0.1:{port} --ca uring-data/admin/ca.pem || true"
        self.assertIn("a token is required", self.shell(without_token))
        process.terminate()
        self.assertEqual(process.wait(WAIT_SECONDS), 0)
        self.up(port)
        program = "from uring.client.sync import Client; print(Client().get('greeting'))"
        self.assertIn("hello", self.shell(f'{sys.executable} -c "{program}"'))

    @slow
    def test_killed(self) -> None:
        """When the process is killed, its nodes end as well."""
        port = free_ports(3)[0]
        process, _ = self.up(port)
        connections = [
            socket.create_connection(("127.0.0.1", port + number), WAIT_SECONDS)
            for number in range(3)
        ]
        process.kill()
        for connection in connections:
            with connection:
                # A node closes an idle connection after a minute, so this is less.
                connection.settimeout(WAIT_SECONDS)
                self.assertEqual(connection.recv(1), b"")
