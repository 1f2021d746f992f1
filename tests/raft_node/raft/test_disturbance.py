"""PreVote, leases and joint elections (thesis 4.2.3, 6.2, 9.6; paper, section 6)."""

from twisted.trial.unittest import SynchronousTestCase

from tests.raft_node.raft.memory_network import Cluster
from tests.raft_node.raft.single_core import SingleCore, vote_request
from uring.raft_node.raft.messages import (
    AppendResponse,
    Heartbeat,
    TimeoutNow,
    Vote,
    VoteResponse,
)
from uring.raft_node.raft.types import ConfState, Role


def heartbeat(term: int, from_: int = 2) -> Heartbeat:
    return Heartbeat(to=1, from_=from_, term=term)


class PreVoting(SynchronousTestCase):
    """Thesis 9.6."""

    def test_pre_vote_changes_nothing(self) -> None:
        """A pre-candidate increases its term only if it could win; nobody's state changes."""
        cluster = Cluster(3, pre_vote=True)
        cluster.isolate(1)
        for _ in range(5):
            cluster[1].raw.campaign()
            cluster.settle()
        self.assertEqual((Role.PRE_CANDIDATE, 1), (cluster[1].role, cluster[1].raw.term))
        voter = SingleCore(pre_vote=True, term=1)
        voter.step(Vote(pre=True, to=1, from_=2, term=2, last_index=0, last_term=0))
        self.assertEqual([(2, False)], [(m.term, m.reject) for m in voter.taken(VoteResponse)])
        self.assertEqual((1, 0), (voter.raw.term, voter.raw._state.vote))

    def test_majority_of_pre_votes_starts_election(self) -> None:
        """With a majority of pre-votes, a server starts a normal election."""
        cluster = Cluster(3, pre_vote=True)
        cluster[1].raw.campaign()
        cluster.settle()
        self.assertTrue(cluster[1].raw.is_leader)
        self.assertEqual({2}, {vote.term for vote in cluster.messages_of(Vote)})

    def test_pre_vote_lost(self) -> None:
        """A pre-candidate that a majority refuses becomes a follower of its old term."""
        core = SingleCore(pre_vote=True, term=1)
        core.raw.campaign()
        core.take()
        for voter in (2, 3):
            core.step(VoteResponse(to=1, from_=voter, term=1, pre=True, reject=True))
        self.assertEqual((Role.FOLLOWER, 1), (core.role, core.raw.term))

    def test_stale_pre_vote_does_not_elect(self) -> None:
        """Answers to the poll do not count in the election that follows it."""
        core = SingleCore(pre_vote=True, voters=(1, 2, 3, 4, 5))
        core.raw.campaign()
        core.take()
        for voter in (2, 3, 4):
            core.step(VoteResponse(to=1, from_=voter, term=1, pre=True))
        core.take()
        self.assertEqual(Role.CANDIDATE, core.role)

    def test_pre_candidate_is_told_newer_term(self) -> None:
        """A pre-candidate with an old term learns the new one from a rejection."""
        core = SingleCore(term=7)
        core.step(Vote(pre=True, to=1, from_=2, term=3, last_index=0, last_term=0))
        self.assertEqual([(7, True)], [(m.term, m.reject) for m in core.taken(VoteResponse)])
        asker = SingleCore(pre_vote=True, term=2)
        asker.raw.campaign()
        asker.step(VoteResponse(to=1, from_=2, term=7, pre=True, reject=True))
        self.assertEqual((Role.FOLLOWER, 7), (asker.role, asker.raw.term))

    def test_returning_node_does_not_disrupt(self) -> None:
        """A server that was cut off and returns does not depose the leader."""
        cluster = Cluster(3, pre_vote=True, check_quorum=True)
        leader = cluster.elect(1)
        term = leader.raw.term
        cluster.isolate(3)
        cluster.tick(3, 100)
        cluster.settle()
        cluster.heal()
        cluster.tick(3, 100)
        cluster.settle()
        cluster.tick(1)
        cluster.settle()
        self.assertTrue(leader.raw.is_leader)
        self.assertEqual([term] * 3, [host.raw.term for host in cluster.hosts.values()])

    def test_two_pre_candidates(self) -> None:
        """Two pre-candidates at once cannot both move to the new term and stay stuck."""
        cluster = Cluster(3, pre_vote=True)
        cluster[1].raw.campaign()
        cluster[2].raw.campaign()
        cluster.settle()
        self.assertEqual(1, len([h for h in cluster.hosts.values() if h.raw.is_leader]))


class CheckingTheQuorum(SynchronousTestCase):
    """Thesis 4.2.3 and 6.2."""

    def test_leader_without_majority_steps_down(self) -> None:
        """A leader steps down if an election timeout elapses without a majority's answers."""
        core = SingleCore(check_quorum=True, election_ticks=5).lead()
        for voter in (2, 3):
            core.step(AppendResponse(to=1, from_=voter, term=1, index=1))
        core.tick(5)
        self.assertEqual(Role.LEADER, core.role)
        core.tick(5)
        self.assertEqual((Role.FOLLOWER, 1, 0), (core.role, core.raw.term, core.raw.leader_id))

    def test_leader_with_majority_stays(self) -> None:
        """Answers from a majority within each election timeout keep the leader."""
        core = SingleCore(check_quorum=True, election_ticks=5).lead()
        for _ in range(10):
            core.step(AppendResponse(to=1, from_=2, term=1, index=1))
            core.tick(5)
        self.assertEqual(Role.LEADER, core.role)

    def test_learners_do_not_keep_a_leader(self) -> None:
        """Answers of learners do not count as a majority."""
        core = SingleCore(check_quorum=True, election_ticks=5, learners=(4, 5)).lead()
        core.tick(5)
        for learner in (4, 5):
            core.step(AppendResponse(to=1, from_=learner, term=1, index=1))
        core.tick(5)
        self.assertEqual(Role.FOLLOWER, core.role)

    def test_votes_ignored_while_leader_is_heard(self) -> None:
        """A server that heard from a leader recently neither updates its term nor votes."""
        core = SingleCore(check_quorum=True, election_ticks=5)
        core.step(heartbeat(1))
        core.take()
        core.step(vote_request(9))
        core.step(Vote(pre=True, to=1, from_=3, term=9, last_index=9, last_term=9))
        self.assertEqual((1, []), (core.raw.term, core.take()))
        core.tick(5)
        core.step(vote_request(9))
        self.assertEqual([False], [answer.reject for answer in core.taken(VoteResponse)])

    def test_transfer_overrides_lease(self) -> None:
        """A campaign that the leader asked for is answered in spite of the lease."""
        core = SingleCore(check_quorum=True)
        core.step(heartbeat(1))
        core.take()
        core.step(Vote(to=1, from_=2, term=2, last_index=0, last_term=0, transfer=True))
        self.assertEqual([False], [answer.reject for answer in core.taken(VoteResponse)])

    def test_stuck_candidate_is_freed(self) -> None:
        """A candidate with a higher term makes an old leader step down by answering it."""
        core = SingleCore(check_quorum=True, term=5)
        core.step(heartbeat(3))
        (answer,) = core.taken(AppendResponse)
        self.assertEqual((2, 5), (answer.to, answer.term))

    def test_forget_leader(self) -> None:
        """A follower that forgets its leader votes at once."""
        core = SingleCore(check_quorum=True)
        core.step(heartbeat(1))
        core.raw.forget_leader()
        self.assertEqual(0, core.raw.leader_id)
        core.take()
        core.step(vote_request(2))
        self.assertEqual([False], [answer.reject for answer in core.taken(VoteResponse)])

    def test_leader_forgets_nothing(self) -> None:
        """A leader does not forget itself."""
        leader = SingleCore().lead()
        leader.raw.forget_leader()
        self.assertEqual(1, leader.raw.leader_id)

    def test_step_down(self) -> None:
        """A leader that steps down has no leader in the same term."""
        core = SingleCore().lead()
        core.raw.step_down()
        self.assertEqual((Role.FOLLOWER, 1, 0), (core.role, core.raw.term, core.raw.leader_id))


class JointElections(SynchronousTestCase):
    """Paper, section 6."""

    def test_both_majorities_elect(self) -> None:
        """Agreement for elections requires separate majorities of the old and the new servers."""
        core = SingleCore(conf_state=ConfState(voters=(1, 2, 3), voters_outgoing=(1, 4, 5)))
        core.raw.campaign()
        core.take()
        for voter in (2, 3):
            core.step(VoteResponse(to=1, from_=voter, term=1))
        core.take()
        self.assertEqual(Role.CANDIDATE, core.role)
        core.step(VoteResponse(to=1, from_=4, term=1))
        core.take()
        self.assertEqual(Role.LEADER, core.role)

    def test_timeout_now_on_candidate_is_ignored(self) -> None:
        """A candidate ignores TimeoutNow."""
        core = SingleCore()
        core.raw.campaign()
        core.take()
        core.step(TimeoutNow(to=1, from_=2, term=1))
        self.assertEqual((Role.CANDIDATE, 1), (core.role, core.raw.term))
