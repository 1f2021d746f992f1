"""The revocation of a large lease is confirmed only after its last key is deleted."""

from twisted.internet.task import Clock

from tests.core.keyspace.base import KeyspaceTestCase
from uring.core.keyspace import state_machine
from uring.core.keyspace.commands import Expire, Grant, Put, Revoke
from uring.errors import OutcomeUnknown
from uring.raft_node.maintenance.lease_revocation import LeaseRevocation

TIMEOUT = 5.0


class RevocationTests(KeyspaceTestCase):
    def setUp(self):
        super().setUp()
        # With these limits, each command deletes one key.
        self.patch(state_machine, "DELETED_BYTES_MAX", 1)
        self.patch(state_machine, "LEASE_PART_BYTES", 1)
        self.apply(Grant(5000), *(Put(name, b"value", 1) for name in (b"ka", b"kb", b"kc")))
        self.clock = Clock()
        self.endings = LeaseRevocation(self.state, self.clock.seconds, TIMEOUT)
        self.results = []
        self.endings.after_last_key(self.results.extend)([self.one(Revoke(1))])

    def pass_time(self, seconds):
        self.clock.advance(seconds)
        self.endings.tick(self.clock.seconds())

    def test_the_client_waits_for_as_long_as_keys_are_being_deleted(self):
        self.apply(Expire(1, 0))
        self.pass_time(TIMEOUT - 1)
        self.pass_time(TIMEOUT - 1)
        self.assertEqual(self.results, [])
        self.apply(Expire(1, 0))
        self.pass_time(0)
        self.assertEqual([each.alive for each in self.results], [False])
        self.assertIsNone(self.value(b"kc"))

    def test_the_outcome_is_unknown_if_the_deletion_stalls(self):
        self.pass_time(TIMEOUT)
        self.assertEqual(list(map(type, self.results)), [OutcomeUnknown])

    def test_the_outcome_is_unknown_if_the_node_stops_first(self):
        self.endings.stop()
        self.assertEqual(list(map(type, self.results)), [OutcomeUnknown])

    def test_the_client_does_not_wait_for_the_keys_of_a_new_lease_with_the_same_id(self):
        self.apply(Expire(1, 0), Expire(1, 0), Grant(5000, 1), Put(b"kd", b"value", 1))
        self.pass_time(0)
        self.assertEqual([each.alive for each in self.results], [False])
