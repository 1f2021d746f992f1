"""Each node in a directory has its own pidfile and log."""

import os
import signal

from tests.selection import slow
from tests.server.twistd.support import TwistdTestCase
from tests.support.programs import is_alive, python
from tests.support.waiting import wait_until
from uring.errors import UringError


@slow
class ClusterTests(TwistdTestCase):
    def check_cluster(self, *options):
        """Start three nodes together, and then kill and restart each."""
        for node_id in self.addresses:
            self.in_background(*options, *self.node(node_id))
        for node_id in 2, 3:
            add = lambda it=node_id: self.client().add_member(it) or True  # noqa: E731
            wait_until(add, "a new member", ignoring=UringError)
        self.assert_three_live_pidfiles()
        for node_id in 3, 1, 2:
            name = "twistd.pid" if node_id == 1 else f"twistd-{node_id}.pid"
            self.end(self.pidfiles()[name], signal.SIGKILL)
            (self.folder / name).unlink()  # twistd takes a zombie for a running server
            self.in_background(*options, *self.node(node_id))
            self.wait_until_served(node_id)
            self.assert_three_live_pidfiles()
        for pid in self.pidfiles().values():
            self.end(pid)
        self.assertEqual(list(self.folder.glob("*.pid")), [])

    def assert_three_live_pidfiles(self):
        pids = self.pidfiles()
        self.assertEqual(sorted(pids), ["twistd-2.pid", "twistd-3.pid", "twistd.pid"])
        self.assertEqual((len(pids), len(set(filter(is_alive, pids.values())))), (3, 3), pids)

    def test_three_nodes_share_a_directory_in_the_foreground(self):
        self.check_cluster("-n")

    def test_three_daemons_share_a_directory_but_no_log(self):
        self.check_cluster()
        logs = [each.read_text() for each in self.folder.glob("*.log")]
        nodes = [[it for it in self.addresses if f"node {it} of cluster" in log] for log in logs]
        self.assertEqual(sorted(nodes), [[1], [2], [3]])


@slow
class NameTests(TwistdTestCase):
    def test_a_pidfile_that_names_another_live_program_prevents_the_start(self):
        for node_id, name in (1, "twistd.pid"), (2, "twistd-2.pid"):
            (self.folder / name).write_text(str(os.getpid()))
            done = self.twistd(*self.node(node_id))
            self.assertIn("Another twistd server is running", done.stderr)
            self.assertEqual(self.pidfiles(), {name: os.getpid()})
            (self.folder / name).unlink()

    def test_an_explicit_pidfile_never_changes(self):
        self.daemon(*self.node())
        for option in ["--pidfile=twistd.pid"], ["--pidf", "twistd.pid"]:
            done = self.twistd(*option, *self.node(2))
            self.assertIn("Another twistd server is running", done.stderr)
        self.assertEqual(list(self.pidfiles()), ["twistd.pid"])

    def test_daemons_with_explicit_pidfiles_do_not_share_a_log(self):
        for node_id in 1, 2:
            self.daemon(f"--pidfile={node_id}.pid", *self.node(node_id))
        self.assertEqual(sorted(self.pidfiles()), ["1.pid", "2.pid"])
        self.assertIn("node 2 of cluster", (self.folder / "twistd-2.log").read_text())

    def test_a_node_keeps_its_names_while_the_default_ones_are_free(self):
        self.daemon(*self.node(2))
        names = sorted(each.name for each in self.folder.glob("twistd*"))
        self.assertEqual(names, ["twistd-2.log", "twistd-2.pid"])

    def test_a_pidfile_that_a_program_passes_to_twistd_never_changes(self):
        words = ["--pidfile=own.pid", *map(str, self.node())]
        code = "from twisted.scripts import twistd; options = twistd.ServerOptions()\n"
        code += f"options.parseOptions({words}); twistd.runApp(options)"
        self.run_to_end(python("-c", code))
        self.assertEqual(list(self.pidfiles()), ["own.pid"])

    def test_a_second_start_of_a_node_fails_and_keeps_the_firsts_pidfile(self):
        self.daemon(*self.node(1))
        self.daemon(*self.node(2))
        before = self.pidfiles()
        self.assertEqual(self.twistd(*self.node(2)).returncode, 1)
        self.assertEqual(self.pidfiles(), before)


@slow
class RotationTests(TwistdTestCase):
    def setUp(self):
        super().setUp()
        self.daemon(*self.node())
        self.log = self.folder / "twistd.log"
        self.pid = self.pidfiles()["twistd.pid"]

    def hang_up(self, log):
        os.kill(self.pid, signal.SIGHUP)
        wait_until(lambda: log.exists() and "SIGHUP" in log.read_text(), "the signal in the log")
        self.wait_until_served()

    def test_sighup_reopens_a_log_that_was_moved(self):
        self.log.rename(self.folder / "old")
        self.hang_up(self.log)

    def test_a_log_that_cannot_be_reopened_continues(self):
        self.log.rename(self.folder / "old")
        self.log.mkdir()
        self.hang_up(self.folder / "old")
        self.assertIn("cannot reopen", (self.folder / "old").read_text())

    def test_a_truncated_log_has_no_hole(self):
        self.log.write_text("")
        os.kill(self.pid, signal.SIGTERM)
        wait_until(lambda: not is_alive(self.pid), "the exit")
        self.assertTrue(self.log.read_text().startswith("{"))

    def test_sigusr1_rotates_the_log(self):
        os.kill(self.pid, signal.SIGUSR1)
        wait_until((self.folder / "twistd.log.1").exists, "the rotation")
        self.hang_up(self.log)
