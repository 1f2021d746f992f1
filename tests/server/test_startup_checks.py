"""--check-config: what would keep a node from starting, and what would not."""

import errno
import os
import socket
from pathlib import Path
from typing import Any
from unittest import mock
from unittest.mock import patch

from twisted.trial.unittest import SynchronousTestCase

from contrib.certificates import Authority
from tests.platforms.features import needs_procfs
from tests.selection import slow
from tests.support.disk import JOURNAL_BYTES
from tests.support.python_process import run
from uring.core.diagnosis.processes import Process
from uring.raft_node.store.directory import open_directory
from uring.server import startup_checks
from uring.server.plugin import Options
from uring.server.startup_checks import backup_problem, problems


class ProblemsTests(SynchronousTestCase):
    """Each setting that ends the start is refused, with what to do."""

    def setUp(self) -> None:
        self.base = Path(self.mktemp()).absolute()
        self.base.mkdir()
        self.data = self.base / "node"
        with socket.socket() as probe:
            probe.bind(("127.0.0.1", 0))
            self.port = probe.getsockname()[1]
        self.address = f"127.0.0.1:{self.port}"

    def problems(self, *words: str) -> list[str]:
        from twisted.internet import reactor

        options = Options()
        options.parseOptions(["-e", self.address, "-d", str(self.data), *words])
        before = sorted(self.base.rglob("*"))
        found = problems(options.settings, reactor)
        reactor.runUntilCurrent()  # type: ignore[attr-defined] # closes the ports
        if not self.data.exists():
            self.assertEqual(sorted(self.base.rglob("*")), before)
        for each in found:
            self.assertNotIn("\n", each)
        return found

    def refused(self, text: str, *words: str) -> None:
        (problem,) = self.problems(*words)
        self.assertIn(text, problem)

    def test_nothing_is_wrong(self) -> None:
        """A new node, and one that has data, may start; nothing is left behind."""
        self.assertEqual(self.problems(), [])
        open_directory(self.data, 1, journal_bytes=JOURNAL_BYTES).close()
        self.assertEqual(self.problems(), [])

    @needs_procfs
    def test_data_directory(self) -> None:
        """Data of another node, data in use, half-recovered data, and a file are refused."""
        directory = open_directory(self.data, 1, journal_bytes=JOURNAL_BYTES)
        self.refused("in use by another process")
        directory.set_cluster_id(bytes(16))
        directory.close()
        self.refused("belongs to node 1, not 2", "-i", "2")
        self.refused("was interrupted")
        (self.base / "file").touch()
        self.refused("is not a directory", "-d", str(self.base / "file"))
        self.refused("nothing can be written in /proc", "-d", "/proc/uring")

    @slow
    def test_certificates(self) -> None:
        """Certificates that are missing, for another node, or do not fit their key are refused."""
        authority = Authority.create(self.base)
        paths = [authority.issue(f"node-{each}", f"node-{each}.uring") for each in (1, 2)]
        keys = [path.with_suffix(".key") for path in paths]
        other = Authority.create(self.base / "other").path

        def words(certificate: Path, key: Path, ca: Path = authority.path) -> list[str]:
            return [f"--peer-ca={ca}", f"--peer-cert={certificate}", f"--peer-key={key}"]

        self.assertEqual(self.problems(*words(paths[0], keys[0])), [])
        self.refused("No such file", *words(self.base / "none.pem", keys[0]))
        self.refused("is not for node-1.uring", *words(paths[1], keys[1]))
        self.refused("cannot be used", *words(paths[0], keys[1]))
        self.refused("not signed by", *words(paths[0], keys[0], other))

    def test_ports(self) -> None:
        """A port in use, one used twice, and an address of another machine are refused."""
        with socket.socket() as taken:
            taken.bind(("127.0.0.1", self.port))
            taken.listen()
            self.refused("Address already in use")
        self.refused("Address already in use", "--http", self.address)
        self.refused("Cannot assign", "-e", "192.0.2.1:8080", "--insecure")
        self.assertEqual(self.problems("-e", "systemd:domain=INET:index=0", "--insecure",
                                       "--advertise", self.address), [])  # fmt: skip

    @slow
    def test_backups(self) -> None:
        """A backup directory that cannot be used is only a warning; a good one stays empty."""
        place = self.base / "backups"
        options = Options()
        options.parseOptions(["-d", str(self.data), "--backup-dir", str(place)])
        self.assertIn("there is no such directory", str(backup_problem(options.settings)))
        self.assertEqual(self.problems("--backup-dir", str(place)), [])
        place.mkdir()
        self.assertIsNone(backup_problem(options.settings))
        self.assertEqual(list(place.iterdir()), [])

    @slow
    def test_an_unwritable_backup_directory_is_reported_with_a_remedy(self) -> None:
        options = Options()
        options.parseOptions(["-d", str(self.data), "--backup-dir", str(self.base)])
        for code in (errno.EROFS, errno.EACCES):
            error = OSError(code, os.strerror(code))
            with mock.patch("uring.raft_node.backup.directory.mkstemp", side_effect=error):
                self.assertIn("docs/operations/backups.md", str(backup_problem(options.settings)))

    @needs_procfs
    def test_running_node(self) -> None:
        """The node that runs with the same settings stands in its own way only."""
        directory = open_directory(self.data, 1, journal_bytes=JOURNAL_BYTES)
        self.addCleanup(directory.close)
        with socket.socket() as taken:
            taken.bind(("127.0.0.1", self.port))
            taken.listen()
            self.assertEqual(self.problems(), [])
            other = Process(2, "something else")
            with patch.object(startup_checks, "find_listener", lambda *where: other):
                self.assertEqual(len(self.problems()), 2)


class CommandTests(SynchronousTestCase):
    """The option itself."""

    def check(self, *words: str) -> Any:
        code = "from twisted.application.twist._twist import Twist; Twist.main()"
        return run(code, "uring", "--check-config", "-d", str(Path(self.mktemp())), *words)

    @slow
    def test_exit_code(self) -> None:
        """The settings are shown; the exit code is 0 if the node would start, and else 1."""
        with socket.socket() as taken:
            taken.bind(("127.0.0.1", 0))
            address = f"127.0.0.1:{taken.getsockname()[1]}"
            taken.listen()
            done = self.check("-i", "4", "-e", address)
        self.assertEqual(done.returncode, 1)
        self.assertIn("node_id = 4", done.stdout)
        self.assertIn(f"cannot listen on {address}", done.stderr)
        done = self.check("-e", address)
        self.assertEqual((done.returncode, done.stderr), (0, ""))
        done = self.check("-e", address, "--backup-dir", "/nonexistent")
        self.assertEqual(done.returncode, 0)
        self.assertIn("warning: no backups can be made: /nonexistent", done.stderr)
