"""Linearizable reads: thesis 6.4 and paper, section 8."""

from twisted.trial.unittest import SynchronousTestCase

from tests.raft_node.raft.memory_network import Cluster
from tests.raft_node.raft.single_core import SingleCore
from uring.raft_node.raft.messages import (
    AppendResponse,
    Heartbeat,
    HeartbeatResponse,
    ReadIndex,
    ReadIndexResponse,
)
from uring.raft_node.raft.read_queue import ReadState
from uring.raft_node.raft.types import ConfState


class ByQuorum(SynchronousTestCase):
    """ReadIndex with a round of heartbeats."""

    def _leading(self, size: int = 3) -> SingleCore:
        voters = tuple(range(1, size + 1))
        core = SingleCore(voters=voters).lead(voters[1:])
        for voter in voters[1:]:
            core.step(AppendResponse(to=1, from_=voter, term=1, index=1))
        core.take()
        return core

    def test_confirmed_by_majority(self) -> None:
        """The leader answers when a majority has acknowledged a round of heartbeats."""
        core = self._leading(5)
        self.assertTrue(core.raw.read_index(b"read"))
        context = {beat.context for beat in core.taken(Heartbeat)}.pop()
        core.step(HeartbeatResponse(to=1, from_=2, term=1, context=context))
        core.step(HeartbeatResponse(to=1, from_=2, term=1, context=context))
        core.take()
        self.assertEqual([], core.read_states)
        core.step(HeartbeatResponse(to=1, from_=3, term=1, context=context))
        core.take()
        self.assertEqual([ReadState(1, b"read")], core.read_states)

    def test_answers_to_earlier_rounds_do_not_count(self) -> None:
        """A heartbeat that was sent before the read says nothing about it."""
        core = self._leading()
        core.raw.read_index(b"first")
        early = core.taken(Heartbeat)[0].context
        core.raw.read_index(b"second")
        core.step(HeartbeatResponse(to=1, from_=2, term=1, context=early))
        core.step(HeartbeatResponse(to=1, from_=3, term=1))
        core.take()
        self.assertEqual([b"first"], [state.context for state in core.read_states])

    def test_one_round_confirms_all_before(self) -> None:
        """One round confirms every read that waited when it began, in order."""
        core = self._leading()
        for number in range(3):
            core.raw.read_index(b"%d" % number)
        context = core.taken(Heartbeat)[-1].context
        core.step(HeartbeatResponse(to=1, from_=2, term=1, context=context))
        core.take()
        self.assertEqual([b"0", b"1", b"2"], [state.context for state in core.read_states])

    def test_same_context_twice(self) -> None:
        """Two reads with the same context get two responses."""
        core = self._leading()
        core.raw.read_index(b"same")
        core.raw.read_index(b"same")
        context = core.taken(Heartbeat)[-1].context
        core.step(HeartbeatResponse(to=1, from_=2, term=1, context=context))
        core.take()
        self.assertEqual([b"same", b"same"], [state.context for state in core.read_states])

    def test_lost_round_is_repeated(self) -> None:
        """The periodic heartbeats confirm reads too, if the first round was lost."""
        core = self._leading()
        core.raw.read_index(b"read")
        core.take()
        core.tick()
        context = core.taken(Heartbeat)[0].context
        core.step(HeartbeatResponse(to=1, from_=2, term=1, context=context))
        core.take()
        self.assertEqual(1, len(core.read_states))

    def test_nonsense_contexts_confirm_nothing(self) -> None:
        """An answer with a context that was never sent is not counted."""
        core = self._leading()
        core.raw.read_index(b"read")
        core.take()
        for context in (b"x", b"\xff" * 8, b"read"):
            core.step(HeartbeatResponse(to=1, from_=2, term=1, context=context))
        core.take()
        self.assertEqual([], core.read_states)

    def test_learner_does_not_confirm(self) -> None:
        """A learner's answer is none of a majority."""
        core = SingleCore(voters=(1, 2, 3), learners=(4,)).lead()
        core.step(AppendResponse(to=1, from_=2, term=1, index=1))
        core.take()
        core.raw.read_index(b"read")
        context = core.taken(Heartbeat)[0].context
        core.step(HeartbeatResponse(to=1, from_=4, term=1, context=context))
        core.take()
        self.assertEqual([], core.read_states)

    def test_new_leader_waits_for_first_commit(self) -> None:
        """A leader does not know how far the log is committed before its first own commit."""
        core = SingleCore(terms=(1,), term=1).lead()
        core.raw.read_index(b"read")
        self.assertEqual([], core.taken(Heartbeat))
        core.step(AppendResponse(to=1, from_=2, term=2, index=2))
        context = core.taken(Heartbeat)[0].context
        core.step(HeartbeatResponse(to=1, from_=2, term=2, context=context))
        core.take()
        self.assertEqual([ReadState(2, b"read")], core.read_states)

    def test_single_voter_waits_for_first_commit(self) -> None:
        """Even a lone voter may be behind what it answered before a crash, until it commits."""
        core = SingleCore(voters=(1,), terms=(1, 1), term=1, commit=1)
        core.raw.campaign()
        while not core.raw.is_leader:
            core.write(core.raw.ready())
        core.raw.read_index(b"read")
        core.take()
        self.assertEqual([ReadState(3, b"read")], core.read_states)

    def test_single_voter_answers_at_once(self) -> None:
        """A single voter needs no confirmation, with or without learners."""
        core = SingleCore(voters=(1,), learners=(2,)).lead(())
        core.raw.read_index(b"read")
        core.take()
        self.assertEqual([ReadState(1, b"read")], core.read_states)

    def test_joint_configuration_needs_both_majorities(self) -> None:
        """While joint, a majority of each half must confirm."""
        joint = ConfState(voters=(1, 2, 3), voters_outgoing=(1, 4, 5))
        core = SingleCore(conf_state=joint).lead((2, 4))
        for voter in (2, 4):
            core.step(AppendResponse(to=1, from_=voter, term=1, index=1))
        core.take()
        core.raw.read_index(b"read")
        context = core.taken(Heartbeat)[0].context
        for voter in (2, 3):
            core.step(HeartbeatResponse(to=1, from_=voter, term=1, context=context))
        core.take()
        self.assertEqual([], core.read_states)
        core.step(HeartbeatResponse(to=1, from_=5, term=1, context=context))
        core.take()
        self.assertEqual(1, len(core.read_states))

    def test_deposed_leader_forgets_reads(self) -> None:
        """A deposed leader drops its reads, even if it is elected again."""
        core = self._leading()
        core.raw.read_index(b"read")
        context = core.taken(Heartbeat)[0].context
        core.step(Heartbeat(to=1, from_=2, term=2))
        core.step(HeartbeatResponse(to=1, from_=3, term=1, context=context))
        core.lead()
        for voter in (2, 3):
            core.step(HeartbeatResponse(to=1, from_=voter, term=3, context=context))
        core.take()
        self.assertEqual([], core.read_states)

    def test_partitioned_leader_answers_nothing(self) -> None:
        """A leader that was cut off cannot serve a read that a newer one has overtaken."""
        cluster = Cluster(3)
        old = cluster.elect(1)
        cluster.isolate(1)
        cluster.elect(2)
        cluster.propose(2, b"newer")
        old.raw.read_index(b"read")
        cluster.settle()
        self.assertEqual([], old.read_states)


class FromFollowers(SynchronousTestCase):
    """Reads on followers."""

    def test_forwarded(self) -> None:
        """A follower asks the leader and gets the index back, and so does a learner."""
        cluster = Cluster(4, ConfState(voters=(1, 2, 3), learners=(4,)))
        cluster.elect(1)
        cluster.propose(1, b"x")
        for node in (2, 4):
            self.assertTrue(cluster[node].raw.read_index(b"read"))
            cluster.settle()
            self.assertEqual([ReadState(3, b"read")], cluster[node].read_states)

    def test_no_leader(self) -> None:
        """Without a leader, the request returns False."""
        self.assertFalse(SingleCore().raw.read_index(b"read"))

    def test_forwarded_to_no_leader_is_lost(self) -> None:
        """A forwarded request is dropped if there is no leader."""
        core = SingleCore()
        core.step(ReadIndex(to=1, from_=2, context=b"read"))
        self.assertEqual([], core.take())

    def test_answer_only_as_follower(self) -> None:
        """An answer that comes after the term it was given in does not count."""
        core = SingleCore(term=3)
        core.step(ReadIndexResponse(to=1, from_=2, term=2, index=9, context=b"read"))
        core.take()
        self.assertEqual([], core.read_states)


class ByLease(SynchronousTestCase):
    """Thesis 6.4.1."""

    def test_answers_at_once(self) -> None:
        """With a lease the leader answers without a round of heartbeats."""
        cluster = Cluster(3, check_quorum=True, read_only_lease=True)
        leader = cluster.elect(1)
        cluster.sent.clear()
        leader.raw.read_index(b"read")
        cluster.settle()
        self.assertEqual([b"read"], [state.context for state in leader.read_states])
        self.assertEqual([], cluster.messages_of(Heartbeat))

    def test_waits_for_first_commit(self) -> None:
        """A lease does not tell how far the log is committed either."""
        core = SingleCore(terms=(1,), term=1, check_quorum=True, read_only_lease=True).lead()
        core.raw.read_index(b"read")
        core.take()
        self.assertEqual([], core.read_states)
