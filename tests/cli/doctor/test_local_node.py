"""The examination of a node on this machine."""

import fcntl
import os
import shutil
import socket
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import psutil
from attrs import evolve
from click.testing import CliRunner
from twisted.trial.unittest import SynchronousTestCase

from tests.core.diagnosis.results import answer, dead, gone, line, silent
from tests.platforms.features import HAS_PROCFS, needs_procfs
from tests.selection import slow
from uring.cli.commands.doctor import doctor
from uring.cli.doctor import local_node as module
from uring.cli.doctor.local_node import LocalNode, endpoints, parse_command
from uring.core.diagnosis.cluster_view import ClusterView
from uring.core.diagnosis.findings import Finding, Kind
from uring.core.diagnosis.processes import find_listener, is_here, lock_holder
from uring.raft_node.peers.address import listening
from uring.raft_node.store.directory import JOURNAL, LOCK


class ProcessTests(SynchronousTestCase):
    @slow
    @needs_procfs
    def test_listener(self) -> None:
        """The process that listens at a port is found, also if it listens at all addresses."""
        for host in ("127.0.0.1", "0.0.0.0"):
            with socket.socket() as listening_one:
                listening_one.bind((host, 0))
                port = listening_one.getsockname()[1]
                self.assertIsNone(find_listener("127.0.0.1", port))
                listening_one.listen()
                found = find_listener("127.0.0.1", port)
                assert found is not None
                self.assertEqual(found.pid, os.getpid())
                self.assertIn("process", found.name)
            self.assertIsNone(find_listener("127.0.0.1", port))

    @needs_procfs
    def test_lock(self) -> None:
        """The process that holds a lock is found."""
        path = Path(self.mktemp())
        self.assertIsNone(lock_holder(path))
        with path.open("ab") as file:
            self.assertIsNone(lock_holder(path))
            fcntl.flock(file, fcntl.LOCK_EX)
            found = lock_holder(path)
            assert found is not None
            self.assertEqual(found.pid, os.getpid())

    @needs_procfs
    def test_a_suspended_process_is_called_stopped(self) -> None:
        with socket.create_server(("127.0.0.1", 0)) as server:
            port = server.getsockname()[1]
            child = psutil.Popen(["sleep", "60"], pass_fds=[server.fileno()])
        self.addCleanup(child.wait)
        self.addCleanup(child.kill)
        child.suspend()
        os.waitpid(child.pid, os.WUNTRACED)
        self.assertEqual(
            find_listener("127.0.0.1", port).name, f"process {child.pid} (sleep 60, stopped)"
        )

    def test_a_listener_that_cannot_be_inspected_is_no_error(self) -> None:
        with socket.create_server(("127.0.0.1", 0)) as server:
            self.patch(psutil, "Process", Mock(side_effect=psutil.AccessDenied))
            if HAS_PROCFS:
                self.assertIn("another user", find_listener(*server.getsockname()).name)
            self.patch(psutil, "net_connections", Mock(side_effect=psutil.AccessDenied))
            self.assertIsNone(find_listener(*server.getsockname()))

    def test_here(self) -> None:
        """Addresses of this machine are recognised."""
        for host, expected in (("localhost", True), ("127.0.0.1", True), ("192.0.2.1", False)):
            self.assertEqual(is_here(host), expected, host)


class SettingsTests(SynchronousTestCase):
    def test_command_lines(self) -> None:
        """A whole command line is accepted, and wrong options raise ValueError."""
        words = ("twistd", "-n", "uring", "-e", "127.0.0.1:8083", "-i", "3", "-p", "127.0.0.1:8081")
        self.assertEqual(parse_command(words), parse_command(words[3:]))
        self.assertEqual(endpoints(parse_command(words)), ["127.0.0.1:8083", "127.0.0.1:8081"])
        self.assertRaises(ValueError, parse_command, ("--id", "none"))

    def test_directory_alone(self) -> None:
        """A data directory alone is refused: the defaults would be those of another node."""
        result = CliRunner().invoke(doctor, ["--data-dir", "/srv/uring-3"])
        self.assertEqual(result.exit_code, 2)
        self.assertIn("twist uring -e HOST:PORT -i ID -d DIR", result.output)

    def test_listening(self) -> None:
        """Where a node listens, whatever its endpoint looks like."""
        for endpoint, expected in (
            ("127.0.0.1:80", ("127.0.0.1", 80)),
            ("0.0.0.0:80", ("127.0.0.1", 80)),
            ("tcp:80", ("127.0.0.1", 80)),
            ("tcp:80:interface=10.0.0.1", ("10.0.0.1", 80)),
            ("ssl:80:interface=10.0.0.1:privateKey=k:certKey=c", ("10.0.0.1", 80)),
            ("unix:/tmp/x", None),
        ):
            self.assertEqual(listening(endpoint), expected, endpoint)


class LocalTests(SynchronousTestCase):
    def setUp(self) -> None:
        self.path = Path(self.mktemp()).absolute()
        self.path.mkdir(0o700)
        (self.path / JOURNAL).touch()
        self.patch(module, "measure", lambda place, clock: [0.001])  # this disk may be busy
        with socket.socket() as probe:
            probe.bind(("127.0.0.1", 0))
            self.address = f"127.0.0.1:{probe.getsockname()[1]}"

    def found(self, *results: Any, before: tuple[Finding, ...] = (), words: str = "") -> list[str]:
        settings = parse_command(
            ["-e", self.address, "-i", "3", "-d", str(self.path), *words.split()]
        )
        local = LocalNode(settings)
        return [each.kind for each in local.examine(ClusterView(list(results)), before)]

    def test_data_readable_by_others(self) -> None:
        """It does not stand in the way of a start."""
        self.path.chmod(0o755)
        (self.path / JOURNAL).touch()
        self.assertEqual(self.found(), [Kind.EXPOSED, Kind.NOT_RUNNING])

    def test_not_running(self) -> None:
        """A node that does not run is one finding, here or in its cluster."""
        self.assertEqual(self.found(), [Kind.NOT_RUNNING])
        unreachable = Finding(Kind.UNREACHABLE, self.address, "nothing answers")
        self.assertEqual(self.found(before=(unreachable,)), [Kind.NOT_RUNNING])
        down = Finding(Kind.MEMBER_DOWN, "node 3", "down")
        self.assertEqual(self.found(before=(down,)), [Kind.MEMBER_DOWN])

    @needs_procfs
    def test_running(self) -> None:
        """The node has its directory and its port: all is well."""
        host, _, port = self.address.partition(":")
        with (self.path / LOCK).open("ab") as file, socket.socket() as listener:
            listener.bind((host, int(port)))
            listener.listen()
            self.assertEqual(self.found(), [Kind.PORT_TAKEN, Kind.NOT_RUNNING])
            fcntl.flock(file, fcntl.LOCK_EX)
            self.assertEqual(self.found(), [])

    def test_wiped(self) -> None:
        """An empty directory, of a member that the cluster knows with data."""
        lost = gone(3, host=socket.gethostname(), data_dir=str(self.path))
        members = answer(1, line(1, age=0.0), line(2), lost)
        self.assertNotIn(Kind.WIPED, self.found(members, dead(3)))
        shutil.rmtree(self.path)
        self.assertIn(Kind.WIPED, self.found(members, dead(3)))
        self.assertNotIn(Kind.WIPED, self.found(answer(1)))
        self.assertNotIn(Kind.WIPED, self.found(members, silent(3)))

    def test_not_where_its_data_is(self) -> None:
        """A member that ran in a container, or elsewhere, is not taken for one without data."""
        shutil.rmtree(self.path)
        members = answer(1, line(1, age=0.0), line(2), gone(3))
        self.assertEqual(self.found(members, dead(3)), [Kind.DIRECTORY, Kind.NOT_RUNNING])

    def test_in_a_container(self) -> None:
        """A node whose process and data are not seen from here runs, if it answers as itself."""
        there = evolve(answer(3), address=self.address)
        self.assertEqual(self.found(there), [])

    def test_directory(self) -> None:
        """A file instead of a directory, and a disk that is slow, full, or read-only."""
        shutil.rmtree(self.path)
        self.path.write_text("")
        self.assertIn(Kind.DIRECTORY, self.found())
        self.path.unlink()
        self.patch(module, "measure", lambda place, clock: [0.2, 0.2])
        self.assertIn(Kind.SLOW_DISK, self.found())
        self.assertIn(Kind.DISK_FULL, self.found(words="--disk-reserve-mb=1000000000"))
        for code, expected in ((28, Kind.DISK_FULL), (30, Kind.DIRECTORY)):

            def refuse(place: Any, clock: Any, code: int = code) -> list[float]:
                raise OSError(code, os.strerror(code))

            self.patch(module, "measure", refuse)
            self.assertIn(expected, self.found())

    def test_configuration(self) -> None:
        """Missing files, and addresses of other machines."""
        self.assertIn(Kind.CONFIGURATION, self.found(words="--peer-secret-file=nowhere"))
        self.address = "192.0.2.1:8080"
        self.assertIn(Kind.CONFIGURATION, self.found())

    def test_another_node(self) -> None:
        """Another node uses the port."""
        host, _, port = self.address.partition(":")
        there = evolve(answer(1), address=self.address)
        with socket.socket() as listener:
            listener.bind((host, int(port)))
            listener.listen()
            self.assertIn(Kind.PORT_TAKEN, self.found(there))
