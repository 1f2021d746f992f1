"""A damaged token list never opens the cluster, and the leader repairs it if it can."""

from tests.raft_node.harness_cluster import HarnessClusterTestCase
from uring.core.auth import tokens
from uring.core.auth.tokens import Token, digest
from uring.core.keyspace import history
from uring.core.keyspace.commands import Put, RangeResult
from uring.core.keyspace.keys import AUTH

ADMIN = Token("a" * 16, digest("secret"), "admin")
TEXT = f"{ADMIN.id}.secret"


class RepairTests(HarnessClusterTestCase):
    def setUp(self):
        self.leader = self.found(1)
        self.leader.submit(tokens.add(RangeResult(1, (), 0), ADMIN))
        self.pass_time(0.2)

    def damage(self):
        self.leader.submit(Put(AUTH, b"damaged"))
        self.leader.settle()

    def stored(self):
        found = self.leader.query(tokens.QUERY)
        self.pass_time(0.2)
        return found[0]

    def test_the_previous_tokens_stay_valid_and_are_written_back(self):
        access = self.leader.node.engine.access
        self.damage()
        self.assertTrue(access.is_damaged)
        self.assertIsNotNone(access.find(TEXT))
        self.pass_time(0.5)
        self.assertFalse(access.is_damaged)
        self.assertEqual([each.id for each in tokens.load(self.stored())], [ADMIN.id])

    def test_intact_tokens_are_not_rewritten(self):
        before = self.leader.node.raft.last_index
        self.pass_time(0.5)
        self.assertEqual(self.leader.node.raft.last_index, before)

    def test_only_one_repair_is_proposed_while_the_disk_is_slow(self):
        self.damage()
        before = self.leader.node.command_batches.waiting
        self.leader.pass_time(0.5)
        self.assertEqual(self.leader.node.command_batches.waiting, before + 1)

    def test_a_repair_does_not_overwrite_newer_tokens(self):
        self.damage()
        repair = self.leader.node.engine.access.repair()
        self.pass_time(0.5)
        successor = Token("b" * 16, digest("successor"), "admin")
        self.leader.submit(tokens.recover(self.stored(), successor))
        self.leader.settle()
        self.leader.submit(repair)
        self.assertIn(successor.id, [each.id for each in tokens.load(self.stored())])

    def test_nobody_has_access_if_the_previous_tokens_were_compacted(self):
        """A repair would store an empty list, and so let everybody in."""
        self.patch(history, "record_before", lambda state, name, revision: None)
        self.damage()
        self.pass_time(0.5)
        access = self.leader.node.engine.access
        self.assertTrue(access.required)
        self.assertIsNone(access.find(TEXT))
        self.assertEqual(self.stored().items[0].value, b"damaged")
