"""Batches that are proposed again after a change of the leader, and those of followers."""

from typing import Any

from attrs import evolve

from tests.raft_node.membership_support import MembershipTestCase
from tests.support.commands import put, values
from uring.core.keyspace.entry_encoding import Proposal, encode
from uring.errors import NotLeader, Overloaded
from uring.raft_node.peers.messages import Forward, ForwardRefused
from uring.raft_node.raft.messages import Append, Heartbeat


class ForwardTests(MembershipTestCase):
    def test_together(self) -> None:
        """Batches that arrive together reach each follower in one message."""
        self.add(2)
        self.harness.mesh.sent.clear()
        batches = [encode(Proposal(2, 1, each, 1, [put("k", str(each))])) for each in (1, 2, 3)]
        forwarded = [
            Forward(to=1, from_=2, sequence=number, batch=batch)
            for number, batch in enumerate(batches, 1)
        ]
        self.harness.node.peers.receive(2, forwarded)
        self.harness.settle()
        appends = [each for _, each in self.harness.mesh.sent if isinstance(each, Append)]
        self.assertEqual([len(each.entries) for each in appends], [3])


class RepeatTests(MembershipTestCase):
    def lead_with_little_room(self, *sizes: int) -> list[list[Any]]:
        """Write values of these sizes as a follower, then lead with a limit of 300 bytes."""
        self.add(2)
        self.become_follower()
        raft = self.harness.node.raft
        answers = []
        for size in sizes:
            answers.append(self.harness.submit(put("k", "x" * size)))
            self.harness.settle()
        raft._state.settings = evolve(raft._state.settings, max_uncommitted_bytes=300)
        self.lead_again()
        return answers

    def test_new_leader_dropped_its_own_batches(self) -> None:
        """Batches that exceed the limit of uncommitted data wait until there is room."""
        answers = self.lead_with_little_room(100, 100, 100, 100)
        self.catch_up(2)
        self.assertEqual([len(values(each)) for each in answers], [1, 1, 1, 1])

    def test_later_writes_overtook_a_waiting_batch(self) -> None:
        """No batch is proposed before an older one that waits for room."""
        answers = self.lead_with_little_room(100, 250, 1)
        self.acknowledge(2)  # there is room again before the next tick
        answers.append(self.harness.submit(put("k", "last")))
        self.harness.settle()
        self.catch_up(2)
        revisions = [answer.revision for (answer,) in answers]
        self.assertEqual(revisions, sorted(revisions))

    def test_new_write_overtook_an_unanswered_one(self) -> None:
        """A new leader proposes its unanswered batches before a write that has just arrived."""
        self.add(2)
        self.become_follower()
        answers = [self.harness.submit(put("k", "first"))]
        self.harness.settle()
        self.win_election()
        answers.append(self.harness.submit(put("k", "last")))
        self.harness.settle()
        self.catch_up(2)
        revisions = [answer.revision for (answer,) in answers]
        self.assertEqual(revisions, sorted(revisions))


class RefusalTests(MembershipTestCase):
    """Node 2 leads, and refuses batches of node 1."""

    def setUp(self) -> None:
        super().setUp()
        self.add(2)
        self.become_follower()
        self.harness.mesh.sent.clear()
        self.submit("first")

    def submit(self, value: str) -> list[Any]:
        answer = self.harness.submit(put("k", value))
        self.harness.settle()
        return answer

    def refuse(self, code: str, sequence: int, from_: int = 2) -> None:
        refusal = ForwardRefused(to=1, from_=from_, sequence=sequence, code=code, detail="")
        self.harness.node.peers.receive(from_, [refusal])
        self.harness.settle()

    def forwarded(self) -> list[int]:
        """Return the sequence numbers of the batches that were sent since the last call."""
        sent, self.harness.mesh.sent = self.harness.mesh.sent, []
        return [each.sequence for _, each in sent if isinstance(each, Forward)]

    def test_later_write_overtook_a_refused_one(self) -> None:
        """While the leader transfers its leadership, later batches wait for the refused one."""
        (first,) = self.forwarded()
        self.refuse(NotLeader.code, first)
        self.submit("last")
        self.assertEqual(self.forwarded(), [])
        self.harness.pass_time(0.5)
        self.assertEqual(self.forwarded(), [first, first + 1])

    def test_later_write_overtook_a_repeated_one(self) -> None:
        """A repeated batch waits for room at the leader, and later ones wait for it."""
        self.harness.node.peers.on_up(2)
        self.harness.settle()
        first, _ = self.forwarded()
        self.refuse(Overloaded.code, first)
        self.refuse(Overloaded.code, first)  # the other copy
        last = self.submit("last")
        self.assertEqual(self.forwarded(), [])
        self.harness.pass_time(0.5)
        self.assertEqual(self.forwarded(), [first, first + 1])
        self.refuse(Overloaded.code, first + 1)
        self.assertIsInstance(last[0], Overloaded)

    def test_lost_batch_is_repeated_before_a_refused_one(self) -> None:
        """A batch without an answer keeps its place, too."""
        (first,) = self.forwarded()
        self.harness.pass_time(0.9)
        beat = Heartbeat(to=1, from_=2, term=self.harness.node.raft.term)
        self.harness.node.peers.receive(2, [beat])
        self.submit("last")
        self.refuse(NotLeader.code, first + 1)
        self.forwarded()
        self.harness.pass_time(0.3)
        self.assertEqual(self.forwarded(), [first, first + 1])

    def test_refusal_of_an_earlier_leader(self) -> None:
        """It holds nothing back: the batch was sent to the new leader, too."""
        (first,) = self.forwarded()
        self.refuse(NotLeader.code, first, from_=3)
        self.submit("last")
        self.assertEqual(self.forwarded(), [first + 1])
