"""The command that a node reports for starting it again."""

import os
import sys
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from uring.server.start_command import TEXT_BYTES_MAX, shown, start_command


class StartCommandTests(SynchronousTestCase):
    def test_command_line(self) -> None:
        """The program and its own options are kept, those of the node come from everywhere."""
        before = ["/venv/bin/python", "/venv/bin/twistd", "-n", "--pidfile=", "uring", "-i", "2"]
        self.patch(sys, "orig_argv", before)
        self.assertEqual(
            start_command(["--data-dir=/a b", "-i", "2"]),
            f"cd {Path.cwd()} && /venv/bin/python /venv/bin/twistd -n --pidfile= uring "
            "'--data-dir=/a b' -i 2",
        )

    def test_a_user_named_uring_is_not_taken_for_the_plugin(self):
        self.patch(sys, "orig_argv", ["twistd", "--uid", "uring", "uring", "-b"])
        self.assertEqual(start_command(["-b"]), f"cd {Path.cwd()} && twistd --uid uring uring -b")

    def test_unit(self) -> None:
        """A node that a service manager has started is restarted through that manager."""
        self.patch(os, "environ", {**os.environ, "SYSTEMD_EXEC_PID": str(os.getpid())})
        for path, expected in {
            "0::/system.slice/uring.service\n": "systemctl start uring.service",
            "0::/user.slice/user@7.service/app/a.service\n": "systemctl --user start a.service",
        }.items():
            self.patch(Path, "read_text", lambda self, encoding, path=path: path)
            self.assertEqual(start_command([]), expected)

    def test_unknown(self) -> None:
        """Another program that runs a node knows how itself; half a command would be worse."""
        self.patch(sys, "orig_argv", ["python", "mine.py"])
        self.assertEqual(start_command(["-i", "2"]), "")
        self.assertEqual(shown("a" * TEXT_BYTES_MAX), "a" * TEXT_BYTES_MAX)
        self.assertEqual(shown("a" * TEXT_BYTES_MAX + "a"), "")
        self.assertEqual(shown("/srv/\udcff"), "/srv/?")
