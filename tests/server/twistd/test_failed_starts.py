"""A failed start reaches the terminal in one line, however the node is run."""

import os
import socket
from contextlib import closing

from twisted.trial.unittest import SkipTest

from tests.selection import slow
from tests.server.twistd.support import NOBODY, TWISTD, TwistdTestCase
from tests.support.programs import python
from uring.raft_node.store.directory import open_directory

OWNER = """
from twisted.application.service import Application
from uring.server.process import Options, makeService

options = Options()
options.parseOptions({arguments})
application = Application("owner")
makeService(options).setServiceParent(application)
"""
EMBEDDED = """
from twisted.application.service import Application
from uring.server.embedded import EmbeddedNode

application = Application("embedded")
EmbeddedNode(*{arguments}).setServiceParent(application)
"""


@slow
class FailedStartTests(TwistdTestCase):
    def assert_failed(self, done, reason):
        self.assertEqual(done.returncode, 1, done.stderr)
        self.assertRegex(done.stderr, rf"\Auring: .*{reason}.*\n\Z")
        self.assertEqual(list(self.folder.glob("*.pid")), [])

    def check_every_runner(self, reason, *more):
        node = [*map(str, self.node()), *more]
        for name, text in ("owner.tac", OWNER), ("embedded.tac", EMBEDDED):
            (self.folder / name).write_text(text.format(arguments=node[1:]))
        for arguments in node, ["-n", "--logfile=log", *node], ["-y", "owner.tac"]:
            self.assert_failed(self.twistd(*arguments), reason)
        self.assert_failed(self.run_to_end(python("-m", "twisted", *node)), reason)
        done = self.twistd("-y", "embedded.tac")  # its host program owns the terminal
        self.assertEqual((done.returncode, self.pidfiles()), (1, {}))
        self.assertIn("StartFailed", done.stderr)

    def occupy_port(self):
        host, port = self.addresses[1].split(":")
        self.enterContext(socket.create_server((host, int(port))))

    def require_root(self):
        if os.geteuid():
            raise SkipTest("only root can change its user")
        self.folder.chmod(0o755)

    def test_a_busy_port_is_reported(self):
        self.occupy_port()
        self.check_every_runner("cannot listen")

    def test_a_locked_directory_is_reported(self):
        self.enterContext(closing(open_directory(self.folder / "data", 1, journal_bytes=1 << 20)))
        self.check_every_runner("data", "--data-dir=data")

    def test_a_damaged_directory_is_reported(self):
        open_directory(self.folder / "data", 1, journal_bytes=1 << 20).close()
        (self.folder / "data/db/CURRENT").write_text("nonsense")
        self.check_every_runner("damaged", "--data-dir=data")

    def test_a_bad_certificate_is_reported(self):
        (self.folder / "bad.pem").write_text("nonsense")
        files = (f"--peer-{each}=bad.pem" for each in ("ca", "cert", "key"))
        self.check_every_runner(r"bad\.pem", *files)

    def test_a_user_who_cannot_delete_the_pidfile_leaves_none(self):
        self.require_root()
        self.assert_failed(self.twistd(f"--uid={NOBODY}", *self.node()), "Permission denied")
        self.assertEqual((self.folder / "twistd.log").stat().st_uid, NOBODY)

    def test_a_peers_refusal_of_a_second_cluster_is_reported(self):
        self.daemon("--pidfile=first", *self.node())
        self.addCleanup(self.end, int((self.folder / "first").read_text()))
        done = self.twistd(*self.node(2), "--bootstrap")
        self.assert_failed(done, "will not create a cluster")

    def test_a_crash_is_reported(self):
        crash = "from uring.server import service as s; import os\n"
        crash += "s.open_data = lambda settings: os._exit(9)\n"
        done = self.run_to_end(python("-c", crash + TWISTD, *self.node()))
        self.assert_failed(done, r"has exited while it was starting; see .*twistd\.log")

    def test_a_bug_is_reported_and_its_traceback_is_logged(self):
        bug = "from uring.server import service; service.open_data = lambda settings: 1 / 0\n"
        done = self.run_to_end(python("-c", bug + TWISTD, *self.node()))
        self.assert_failed(done, "division by zero")
        self.assertIn("Traceback", (self.folder / "twistd.log").read_text())

    def test_twistds_own_failures_are_reported(self):
        self.assert_failed(
            self.twistd("--logfile=absent/log", *self.node()), "cannot write the log"
        )
        self.assert_failed(self.twistd("--rundir=absent", *self.node()), "absent")
        self.assert_failed(self.twistd("--pidfile=absent/pid", *self.node()), "absent/pid")

    def test_a_terminal_that_shows_the_log_gets_the_reason_once(self):
        self.occupy_port()
        node = self.in_background("-n", *self.node())
        self.assertEqual(node.process.wait(), 1)
        self.assertEqual(sum("cannot listen" in it for it in node.output.splitlines()), 1)
