"""A follower reports a lease's remaining time only as the leader has measured it."""

from msgspec.structs import replace

from tests.raft_node.lease_support import RenewalTestCase
from tests.selection import slow
from uring.errors import NoLeader, Overloaded, Unavailable
from uring.raft_node.peers.messages import LeaseTimeReply, LeaseTimeRequest
from uring.raft_node.requests import lease_ttl


def sent(harness, kind):
    return [message for _, message in harness.mesh.sent if type(message) is kind]


class RemainingTimeTests(RenewalTestCase):
    def setUp(self):
        self.begin(2)
        self.follower = self.harnesses[2]

    def ask(self):
        return self.follower.node.engine.lease_seconds_left(1)

    def test_the_leader_answers_immediately(self):
        self.assertGreater(self.successResultOf(self.leader.node.engine.lease_seconds_left(1)), 1)

    def test_a_node_that_installs_a_snapshot_refuses_the_question(self):
        self.follower.node.context.installing = True
        self.failureResultOf(self.ask(), Unavailable)

    def test_questions_fail_when_the_leader_is_lost(self):
        waiting = self.ask()
        self.follower.node.raft.forget_leader()
        self.failureResultOf(self.ask(), NoLeader)
        self.follower.pass_time(0.1)
        self.failureResultOf(waiting, NoLeader)

    @slow
    def test_a_question_that_the_leader_never_answers_times_out(self):
        self.patch(lease_ttl, "REPEAT_SECONDS", 1000)
        waiting = self.ask()
        self.follower.mesh.sent.clear()
        self.pass_time(self.follower.node.context.settings.request_timeout + 0.2)
        self.failureResultOf(waiting, Unavailable)

    def test_the_number_of_waiting_questions_is_limited(self):
        self.patch(lease_ttl, "WAITING_MAX", 1)
        first = self.ask()
        self.failureResultOf(self.ask(), Overloaded)
        self.pass_time(0.2)
        self.assertGreater(self.successResultOf(first), 1)

    def test_a_follower_does_not_answer_for_the_leader(self):
        request = LeaseTimeRequest(to=2, from_=1, number=0, lease=(1).to_bytes(8))
        self.follower.node.peers.receive(1, [request])
        self.assertEqual(sent(self.follower, LeaseTimeReply), [])

    def test_a_reply_about_another_lease_and_a_duplicate_are_ignored(self):
        """Question numbers start again at 0 after a restart, so an old reply can match one."""
        waiting = self.ask()
        self.leader.node.peers.receive(2, sent(self.follower, LeaseTimeRequest))
        (reply,) = sent(self.leader, LeaseTimeReply)
        self.follower.node.peers.receive(1, [replace(reply, lease=(2).to_bytes(8))])
        self.assertNoResult(waiting)
        self.follower.node.peers.receive(1, [reply, reply])
        self.assertEqual(self.successResultOf(waiting), reply.left_ms / 1000)
        self.assertEqual(self.follower.stopped, [])
