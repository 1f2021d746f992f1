"""The errors of the client alone while no member of etcd runs."""

from twisted.trial.unittest import SynchronousTestCase

from contrib.cluster import free_ports
from uring.client.errors import Unreachable
from uring.client.sync import Client


class UnreachableTests(SynchronousTestCase):
    def setUp(self):
        self.members = [f"127.0.0.1:{port}" for port in free_ports(2)]

    def message(self, user="", **options):
        with Client(f"etcd://{user}{','.join(self.members)}", **options) as client:
            return str(self.assertRaises(Unreachable, client.get, "a"))

    def test_refused(self):
        """Each member is named once, without the advice for nodes, also after a failed login."""
        reasons = ", ".join(f"{each} (connection refused)" for each in self.members)
        for user in ("", "app:secret@"):
            message = self.message(user, wait_for_ready=False)
            self.assertEqual(message, f"no etcd member can be reached: {reasons}")

    def test_time_out(self):
        """A call whose time ends before that of the engine names the members, too."""
        message = self.message(timeout=0.2)
        self.assertRegex(message, rf"^no etcd member can be reached: {self.members[0]} .*\)$")
