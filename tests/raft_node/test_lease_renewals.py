"""Renewals that the leader confirms without the log, and those that go through it."""

from unittest.mock import patch

from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

from tests.raft_node.harness_cluster import HarnessClusterTestCase
from tests.raft_node.lease_support import RenewalTestCase
from tests.selection import slow
from tests.support.node_harness import ELECTION, TICK, make_harness
from uring.core.keyspace.commands import (
    Expire,
    ExpireInTerm,
    Grant,
    KeepAlive,
    Lease,
    Put,
    Revoke,
)
from uring.core.keyspace.keys import AUTH
from uring.core.keyspace.leases import ID_END
from uring.errors import BadRequest, Forbidden, NoLeader, OutcomeUnknown, Overloaded
from uring.raft_node.members import bootstrap, cluster_version
from uring.raft_node.members.cluster_version import VERSION, ClusterVersion
from uring.raft_node.peers.codec import decode_messages, encode_messages
from uring.raft_node.peers.messages import RenewalReply, RenewalRequest
from uring.raft_node.requests.availability import Availability
from uring.raft_node.requests.lease_renewals import Pacing

RENEWED = Lease(1, 2000, True)


@slow
class ClusterTests(RenewalTestCase):
    def setUp(self):
        self.begin(3)
        self.follower = self.harnesses[2]

    def test_no_entries(self):
        """A lease outlives its length through any node, and ends when the renewals do."""
        last = self.leader.node.raft.last_index
        for harness in [*self.harnesses.values()] * 2:
            answer = harness.submit(KeepAlive(1))
            self.pass_time(1)
            self.assertEqual(answer, [RENEWED])
        self.assertEqual(self.leader.node.raft.last_index, last)
        self.pass_time(1)
        self.assertTrue(self.is_alive())
        self.pass_time(0.7)
        self.assertFalse(self.is_alive())

    def test_remaining_time_on_a_follower(self):
        self.pass_time(1)
        self.harnesses[3].submit(KeepAlive(1))
        self.pass_time(0.3)
        left = self.follower.node.engine.lease_seconds_left(1)
        self.pass_time(0.2)
        self.assertGreater(self.successResultOf(left), 1.5)

    def test_concurrent_renewals_share_one_message(self):
        answers = [self.follower.submit(KeepAlive(1)) for _ in range(5)]
        self.follower.settle()
        requests = [each for _, each in self.follower.mesh.sent if type(each) is RenewalRequest]
        self.assertEqual([each.leases for each in requests], [(1,) * 5])
        self.pass_time(0.3)
        self.assertEqual(answers, [[RENEWED]] * 5)

    def request(self, node_id, can_wait):
        """Let the leader get a round of a follower, and return whether it sends anything."""
        self.leader.mesh.sent.clear()
        tokens = self.leader.node.command_batches.tokens
        request = RenewalRequest(
            to=1, from_=node_id, round=b"r", tokens=tokens, leases=(1,), can_wait=can_wait
        )
        self.leader.node.peers.receive(node_id, [request])
        self.leader.settle()
        return bool(self.leader.mesh.sent)

    def test_rounds_of_a_fleet_wait_for_the_tick(self):
        self.pass_time(1)
        self.assertEqual([self.request(2, True), self.request(3, True)], [False, False])
        self.pass_time(0.3)
        self.assertGreater(self.leader.node.leases.seconds_left(1), 1.5)

    def test_only_rounds_of_a_fleet_can_wait(self):
        sent = []
        for pause in (0, TICK / 2):
            self.follower.node.renewals.pacing = pacing = Pacing(TICK)
            pacing.sent_at_once(self.follower.clock.seconds())
            for _ in range(2):
                self.follower.submit(KeepAlive(1))
                self.follower.clock.advance(pause)
            self.follower.pass_time(TICK)
            sent += [each for _, each in self.follower.mesh.sent if type(each) is RenewalRequest]
            self.follower.mesh.sent.clear()
        self.assertEqual([each.can_wait for each in sent], [False, True])

    def test_unknown_lease(self):
        """The log decides about an unknown lease, after the earlier commands."""
        self.follower.submit(Grant(5000, 7))
        granted, missing = self.follower.submit(KeepAlive(7)), self.follower.submit(KeepAlive(8))
        self.pass_time(0.6)
        self.assertEqual([each.alive for each in granted + missing], [True, False])

    def test_leader_without_majority(self):
        del self.harnesses[2], self.harnesses[3]
        answer = self.leader.submit(KeepAlive(1))
        self.pass_time(7)
        self.assertEqual(list(map(type, answer)), [OutcomeUnknown])

    def test_proposed_end(self):
        """A renewal waits while the end of its lease is in the log, and is not committed."""
        self.pass_time(1.5)
        last = self.leader.node.raft.last_index
        while self.leader.node.raft.last_index == last:
            self.pass_time(TICK)
        answer = self.leader.submit(KeepAlive(1))
        self.pass_time(0.5)
        self.assertEqual([each.alive for each in answer], [False])

    def test_end_of_another_term(self):
        term = self.leader.node.raft.term
        for end in (Expire(1, 0), ExpireInTerm(1, 0, term - 1), ExpireInTerm(1, 0, term)):
            self.assertTrue(self.is_alive())
            self.follower.submit(end)
            self.pass_time(0.4)
        self.assertFalse(self.is_alive())

    def test_end_of_an_earlier_lease(self):
        """An ID is revoked and granted again in the term that has measured the earlier lease."""
        self.leader.node.engine.submit([Revoke(1), Grant(2000, 1)], lambda results: None)
        self.leader.submit(ExpireInTerm(1, 0, self.leader.node.raft.term))
        self.pass_time(1.9)
        self.assertTrue(self.is_alive())
        self.pass_time(0.7)
        self.assertFalse(self.is_alive())

    def test_repeated_reply(self):
        """A copy of the reply to an earlier round confirms no later renewal."""
        replies, handlers = [], self.follower.node.peers.handlers
        self.follower.node.peers.handlers = {**handlers, RenewalReply: replies.append}
        first = self.follower.submit(KeepAlive(1))
        self.pass_time(0.3)
        second = self.follower.submit(KeepAlive(1))
        self.follower.settle()
        for reply in replies * 2:
            handlers[RenewalReply](reply)
        self.assertEqual((first, second, self.follower.node.renewals.waiting), ([RENEWED], [], 1))

    def test_reply_from_before_a_restart_confirms_nothing(self):
        self.follower.submit(KeepAlive(1))
        self.follower.settle()
        (old,) = [each for _, each in self.follower.mesh.sent if type(each) is RenewalRequest]
        self.follower.close()
        restarted = self.harnesses[2] = make_harness(self.follower.directory.path, False, 2)
        self.addCleanup(restarted.close)
        self.pass_time(0.5)
        answer = restarted.submit(KeepAlive(1))
        restarted.settle()
        late = RenewalReply(to=2, from_=1, round=old.round, ttls_ms=(2000,))
        restarted.node.peers.receive(1, [late])
        self.assertEqual((answer, restarted.node.renewals.waiting), ([], 1))

    def test_negative_id(self):
        """etcd's negative IDs are larger than other numbers in the messages between nodes."""
        lease, last = ID_END - 1, self.leader.node.raft.last_index
        self.leader.submit(Grant(2000, lease))
        self.pass_time(0.3)
        answer = self.follower.submit(KeepAlive(lease))
        self.follower.settle()
        sent = [each for _, each in self.follower.mesh.sent if type(each) is RenewalRequest]
        self.assertEqual(decode_messages(encode_messages(sent))[0].leases, (lease,))
        self.pass_time(0.3)
        self.assertEqual(answer, [Lease(lease, 2000, True)])
        self.assertEqual(self.leader.node.raft.last_index, last + 1)

    def test_an_impossible_id_is_not_sent_to_the_leader(self):
        """The message, with the other clients' renewals in it, could not be encoded."""
        answer = self.follower.submit(KeepAlive(ID_END))
        self.follower.settle()
        self.assertNotIn(RenewalRequest, [type(each) for _, each in self.follower.mesh.sent])
        self.assertEqual(list(map(type, answer)), [BadRequest])

    def test_a_renewal_succeeds_although_its_request_is_lost(self):
        answer = self.follower.submit(KeepAlive(1))
        self.follower.settle()
        self.follower.mesh.sent.clear()
        self.pass_time(ELECTION + 0.4)
        self.assertEqual([each.alive for each in answer], [True])

    def test_changed_tokens(self):
        """A follower that does not know yet of a removed token renews nothing for it."""
        del self.harnesses[2]
        self.leader.submit(Put(AUTH, b"other tokens"))
        self.pass_time(0.3)
        self.harnesses[2], answer, refusal = self.follower, [], Forbidden("the token was removed")
        self.follower.node.engine.submit([KeepAlive(1)], answer.extend, lambda asked: [refusal])
        self.pass_time(0.8)
        self.assertEqual(answer, [refusal])
        self.assertLess(self.leader.node.leases.seconds_left(1), 1.0)
        self.flushLoggedErrors()

    def test_stopping_the_node_fails_pending_renewals(self):
        answer = self.follower.submit(KeepAlive(1))
        self.follower.node.stop()
        self.assertIsInstance(answer[0], Exception)


class LimitTests(HarnessClusterTestCase):
    def test_renewals_are_refused_when_too_many_are_waiting(self):
        leader = self.found(1, waiting_commands=1)
        answers = [leader.submit(KeepAlive(1)) for _ in range(3)]
        self.assertEqual([list(map(type, each)) for each in answers], [[], [], [Overloaded]])


@slow
class LeaderChangeTests(RenewalTestCase):
    def setUp(self):
        self.begin(3)

    def test_transfer(self):
        """Renewals that are under way during a transfer keep their promise, and the lease ends."""
        self.pass_time(1.4)
        self.leader.node.engine.transfer_leadership(2)
        answers = []
        for _ in range(4):
            answers += [harness.submit(KeepAlive(1)) for harness in self.harnesses.values()]
            self.pass_time(TICK)
        self.leader = self.harnesses[2]
        self.pass_time(2 - TICK)
        self.assertTrue(self.leader.node.raft.is_leader and self.is_alive())
        results = [each for (each,) in answers if type(each) is not NoLeader]
        self.assertEqual({each.alive for each in results}, {True})
        self.pass_time(1)
        self.assertFalse(self.is_alive())

    def confirm_after_transfers(self, *leaders):
        """Return node 1's reply to a round whose read index arrives after these transfers."""
        node, caught_up = self.leader.node, Deferred()
        delayed = self.patch(Availability, "catch_up", lambda availability: caught_up)
        tokens = node.command_batches.tokens
        request = RenewalRequest(to=1, from_=3, round=b"r", tokens=tokens, leases=(1,))
        node.peers.receive(3, [request])
        delayed.restore()
        for leader in leaders:
            transfer = node.engine.transfer_leadership(leader)
            self.pass_time(0.6)
            self.successResultOf(transfer)
        caught_up.callback(None)
        (reply,) = [each for _, each in self.leader.mesh.sent if type(each) is RenewalReply]
        return reply.ttls_ms

    def test_leader_confirms_in_its_term(self):
        self.assertEqual(self.confirm_after_transfers(), (2000,))

    def test_deposed_leader_confirms_nothing(self):
        self.assertEqual(self.confirm_after_transfers(2), ())

    def test_a_leader_that_stepped_down_in_its_own_term_confirms_nothing(self):
        node = self.leader.node
        caught_up = Deferred()
        self.patch(Availability, "catch_up", lambda availability: caught_up)
        tokens = node.command_batches.tokens
        request = RenewalRequest(to=1, from_=3, round=b"r", tokens=tokens, leases=(1,))
        node.peers.receive(3, [request])
        node.raft.step_down()  # the leases' deadlines are forgotten only at the next tick
        caught_up.callback(None)
        (reply,) = [each for _, each in self.leader.mesh.sent if type(each) is RenewalReply]
        self.assertEqual(reply.ttls_ms, ())

    def test_reelected_leader_confirms_nothing_from_its_earlier_term(self):
        self.assertEqual(self.confirm_after_transfers(2, 1), ())

    def test_end_in_the_log_of_a_new_leader(self):
        """A new leader confirms nothing before it has applied the ends of its predecessor."""
        old, new = self.harnesses.pop(1), self.harnesses[2]
        old.submit(ExpireInTerm(1, 0, old.node.raft.term))
        old.settle()
        new.node.peers.receive(1, [each for to, each in old.mesh.sent if to == 2])
        self.harnesses[3].node.raft.forget_leader()
        new.node.raft.campaign()
        while not new.node.raft.is_leader:
            self.pass_time(TICK)
        new.disk.since = new.clock.seconds()  # it commits nothing, but its heartbeats are answered
        answer = new.submit(KeepAlive(1))
        self.pass_time(0.5)
        self.assertEqual((answer, new.node.leases.measured), ([], 1))
        new.disk.since = None
        self.pass_time(0.6)
        self.assertEqual([each.alive for each in answer], [False])


class UpgradeTests(RenewalTestCase):
    def test_end_from_before_the_increase(self):
        """An end that follows the increase in the log has no effect, and is proposed again."""
        self.patch(bootstrap, "VERSION", 3)
        waiting = self.patch(ClusterVersion, "propose_increase", lambda *arguments: None)
        with patch.object(cluster_version, "FLOOR", 3):
            self.begin(1)  # stores a lease under the old rules
        self.pass_time(1.5)
        waiting.restore()
        self.leader.node.cluster_version.propose_increase()
        self.leader.pass_time(0.5)  # without its disk
        self.assertEqual(self.leader.node.command_batches.waiting, 1)
        self.pass_time(0.2)
        current = self.leader.node.cluster_version.current
        self.assertEqual((current, self.is_alive()), (VERSION, True))
        self.pass_time(1)
        self.assertFalse(self.is_alive())


class PacingTests(SynchronousTestCase):
    def test_the_first_renewal_is_sent_immediately(self):
        pacing = Pacing(TICK)
        self.assertFalse(pacing.must_wait(0.0))
        pacing.sent_at_once(0.0)
        self.assertEqual([pacing.must_wait(TICK / 2), pacing.must_wait(TICK)], [True, False])

    def test_frequent_renewals_wait_for_the_next_tick(self):
        pacing = Pacing(TICK)
        for tick in range(10):
            pacing.sent_with_tick(tick * TICK, spread=TICK / 2)
            self.assertTrue(pacing.must_wait(tick * TICK + 0.001))

    def test_one_after_the_other(self):
        """A program that waits for each answer is hardly ever delayed."""
        pacing, delays = Pacing(TICK), 0
        for _ in range(5000):
            if pacing.must_wait(0.0):
                delays += 1
                pacing.sent_with_tick(0.0, spread=0.0)
            else:
                pacing.sent_at_once(0.0)
        self.assertLess(delays, 20)
