"""The error of a wait for a lock tells an outage from a busy lock."""

from tests.client.base import MemoryClusterTestCase
from uring.cli import exit_codes
from uring.client import LockTimeout, LockUnavailable
from uring.errors import Unavailable


class OutageTests(MemoryClusterTestCase):
    def tearDown(self):
        self.start(self.client.close())
        super().tearDown()

    def error_of(self, acquiring, seconds):
        self.pass_time(seconds)
        return self.failureResultOf(acquiring).value

    def test_a_timeout_without_a_node_is_also_unavailable(self):
        self.cluster.leave()
        turns = [self.lock(wait=1, **each) for each in ({}, {"shared": True}, {"limit": 2})]
        for turn in (*turns, self.client.election("boss").campaign("me", wait=1)):
            error = self.error_of(self.start(turn.acquire()), 2)
            self.assertIsInstance(error, Unavailable)
            self.assertIsInstance(error, LockTimeout)
            self.assertIn("no node responded", str(error))
            self.assertEqual(exit_codes.code_of(error), exit_codes.UNAVAILABLE)

    def test_outage_during_the_wait(self):
        """The holder may have left since the cluster has last answered."""
        self.held(ttl=60)
        acquiring = self.start(self.lock(ttl=60, wait=1).acquire())
        self.cluster.hangs = True
        self.assertIsInstance(self.error_of(acquiring, 3.5), LockUnavailable)

    def test_a_timeout_on_a_held_lock_names_the_holder(self):
        self.held(value="other")
        for wait in (0, 1):
            error = self.error_of(self.start(self.lock(wait=wait).acquire()), 1.5)
            self.assertEqual((type(error), error.holders), (LockTimeout, ("other",)))
            self.assertEqual(exit_codes.code_of(error), exit_codes.CONFLICT)

    def test_an_unanswered_request_is_not_a_lock_timeout(self):
        for wait in (0, None):
            self.cluster.hangs = False
            self.done(self.held().release())
            self.cluster.hangs = True
            error = self.error_of(self.start(self.lock(wait=wait).acquire()), 12)
            self.assertIsInstance(error, Unavailable)
            self.assertNotIsInstance(error, LockTimeout)
