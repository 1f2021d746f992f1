"""Asynchronous storage writes (thesis 10.2.1), and the messages that wait for them (3.8)."""

from twisted.trial.unittest import SynchronousTestCase

from tests.raft_node.raft.memory_network import Cluster
from tests.raft_node.raft.single_core import SingleCore
from uring.raft_node.raft.invariants import InvariantViolation
from uring.raft_node.raft.messages import (
    Append,
    AppendResponse,
    InstallSnapshot,
    StorageAppendResponse,
    StorageApplyResponse,
    Vote,
    VoteResponse,
)
from uring.raft_node.raft.types import ConfState, Entry, HardState, Snapshot, SnapshotMeta


def append(term: int, prev: tuple[int, int], *entries: Entry, commit: int = 0) -> Append:
    return Append(
        to=1,
        from_=2,
        term=term,
        prev_term=prev[0],
        prev_index=prev[1],
        entries=entries,
        commit=commit,
    )


class Waiting(SynchronousTestCase):
    def setUp(self) -> None:
        self.core = SingleCore()

    def test_vote_waits_for_disk(self) -> None:
        """A vote is sent only when it is durable."""
        self.core.step(Vote(to=1, from_=2, term=1, last_index=0, last_term=0))
        ready = self.core.raw.ready()
        assert ready.append is not None
        self.assertEqual((), ready.messages)
        self.assertEqual(HardState(1, 2, 0), ready.append.hard_state)
        self.assertEqual([VoteResponse], [type(m) for m in ready.append.responses])

    def test_leader_before_its_own_vote_was_durable(self) -> None:
        """A candidate needs its own durable vote, even if all others have voted for it."""
        self.core.raw.campaign()
        ready = self.core.raw.ready()
        for voter in (2, 3):
            self.core.step(VoteResponse(to=1, from_=voter, term=1))
        self.assertFalse(self.core.raw.is_leader)
        self.assertEqual([], [m for m in self.core.raw.ready().messages if type(m) is Append])
        self.core.write(ready)
        self.assertTrue(self.core.raw.is_leader)

    def test_requests_do_not_wait(self) -> None:
        """A candidate's requests leave at once, its own vote counts when it is durable."""
        self.core.raw.campaign()
        ready = self.core.raw.ready()
        self.assertEqual([Vote, Vote], [type(m) for m in ready.messages])
        self.core.step(VoteResponse(to=1, from_=2, term=1))
        self.assertFalse(self.core.raw.is_leader)
        self.core.write(ready)
        self.assertTrue(self.core.raw.is_leader)

    def test_vote_was_given_to_a_log_that_was_lost(self) -> None:
        """A candidate claims only durable entries, as its voters may answer after it restarts."""
        self.core.step(append(1, (0, 0), Entry(1, 1)))
        self.core.write(self.core.raw.ready())
        self.core.step(append(1, (1, 1), Entry(1, 2)))
        self.core.raw.campaign()
        ready = self.core.raw.ready()
        self.assertEqual([1, 1], [m.last_index for m in ready.messages if type(m) is Vote])

    def test_leader_replicates_while_it_writes(self) -> None:
        """The leader sends entries in parallel with its own write, and counts itself after it."""
        self.core.raw.campaign()
        self.core.write(self.core.raw.ready())
        self.core.step(VoteResponse(to=1, from_=2, term=1))
        ready = self.core.raw.ready()
        self.assertEqual([Append, Append], [type(m) for m in ready.messages])
        self.core.step(AppendResponse(to=1, from_=2, term=1, index=1))
        self.assertEqual(0, self.core.raw.commit)
        self.core.write(ready)
        self.assertEqual(1, self.core.raw.commit)

    def test_majority_elsewhere_commits(self) -> None:
        """An entry is committed before the leader's own write if a majority elsewhere has it."""
        self.core.raw.campaign()
        self.core.write(self.core.raw.ready())
        self.core.step(VoteResponse(to=1, from_=2, term=1))
        ready = self.core.raw.ready()
        for voter in (2, 3):
            self.core.step(AppendResponse(to=1, from_=voter, term=1, index=1))
        self.assertEqual(1, self.core.raw.commit)
        self.assertIsNone(self.core.raw.ready().apply)
        self.core.write(ready)
        apply = self.core.raw.ready().apply
        assert apply is not None
        self.assertEqual((Entry(1, 1),), apply.entries)

    def test_several_writes_in_line(self) -> None:
        """Writes overlap; each one acknowledges the log up to its own last entry."""
        self.core.step(append(1, (0, 0), Entry(1, 1)))
        first = self.core.raw.ready()
        self.core.step(append(1, (1, 1), Entry(1, 2)))
        second = self.core.raw.ready()
        assert first.append is not None and second.append is not None
        self.assertEqual((Entry(1, 1),), first.append.entries)
        self.assertEqual((Entry(1, 2),), second.append.entries)
        self.core.write(first)
        self.assertTrue(self.core.raw._state.log.has_unstable)
        self.core.write(second)
        self.assertFalse(self.core.raw._state.log.has_unstable)

    def test_commit_alone_waits_for_nothing(self) -> None:
        """A write of the commit index alone acknowledges no entries."""
        self.core.step(append(1, (0, 0), Entry(1, 1)))
        self.core.write(self.core.raw.ready())
        self.core.step(append(1, (1, 1), commit=1))
        ready = self.core.raw.ready()
        assert ready.append is not None and ready.apply is not None
        self.assertEqual((HardState(1, 0, 1), ()), (ready.append.hard_state, ready.append.entries))
        self.assertEqual([AppendResponse], [type(m) for m in ready.append.responses])

    def test_applied_when_reported(self) -> None:
        """The applied index advances with the response to a StorageApply."""
        self.core.step(append(1, (0, 0), Entry(1, 1), commit=1))
        self.core.write(self.core.raw.ready())
        ready = self.core.raw.ready()
        self.assertEqual(0, self.core.raw.applied)
        assert ready.apply is not None
        (response,) = ready.apply.responses
        self.core.step(response)
        self.assertEqual(1, self.core.raw.applied)
        self.assertFalse(self.core.raw.has_ready())


class Races(SynchronousTestCase):
    """Outdated responses to writes."""

    def test_answer_of_an_earlier_term(self) -> None:
        """A write of an earlier term may be overwritten by one under way: its answer is void.

        The entries of terms 1, 2 and again 1 go to the same place; the answer to the first write
        must not pass for the third one's.
        """
        core = SingleCore()
        core.step(append(1, (0, 0), Entry(1, 1)))
        first = core.raw.ready()
        core.step(append(2, (0, 0), Entry(2, 1)))
        second = core.raw.ready()
        core.step(append(3, (0, 0), Entry(1, 1), Entry(3, 2)))
        third = core.raw.ready()
        core.write(first)
        assert third.append is not None
        self.assertEqual((1, 2), (third.append.entries[0].term, core.raw.last_index))
        self.assertTrue(core.raw._state.log.has_unstable)
        core.write(second)
        self.assertTrue(core.raw._state.log.has_unstable)
        core.write(third)
        self.assertFalse(core.raw._state.log.has_unstable)
        self.assertEqual([(1, 1), (3, 2)], core.log())

    def test_tail_is_attested_again_after_a_change_of_term(self) -> None:
        """A later write acknowledges entries whose own response was void."""
        core = SingleCore()
        core.step(append(1, (0, 0), Entry(1, 1)))
        first = core.raw.ready()
        core.step(Vote(to=1, from_=3, term=2, last_index=9, last_term=9))
        second = core.raw.ready()
        core.write(first)
        self.assertTrue(core.raw._state.log.has_unstable)
        core.write(second)
        self.assertFalse(core.raw._state.log.has_unstable)

    def test_overwritten_entry(self) -> None:
        """A response for an entry that was replaced is ignored."""
        core = SingleCore(terms=(1, 1), term=2)
        core.step(append(2, (1, 1), Entry(2, 2)))
        core.raw.ready()
        for index, log_term in ((2, 1), (9, 2), (1, 1)):
            core.step(StorageAppendResponse(to=1, term=2, index=index, log_term=log_term))
            self.assertTrue(core.raw._state.log.has_unstable)

    def test_entry_that_is_now_in_a_snapshot(self) -> None:
        """A response for an entry does not acknowledge a snapshot at its index."""
        core = SingleCore()
        meta = SnapshotMeta(3, 1, ConfState(voters=(1, 2, 3)))
        core.step(InstallSnapshot(to=1, from_=2, term=1, snapshot=Snapshot(meta)))
        core.step(StorageAppendResponse(to=1, term=1, index=3, log_term=1))
        self.assertTrue(core.raw.installing_snapshot)

    def test_nothing_applied(self) -> None:
        """A report that nothing was applied changes nothing."""
        core = SingleCore(terms=(1,), commit=1)
        core.step(StorageApplyResponse(to=1, entries=()))
        self.assertEqual(0, core.raw.applied)

    def test_answer_from_the_future(self) -> None:
        """A response of a later term violates an invariant."""
        core = SingleCore()
        answer = StorageAppendResponse(to=1, term=9, index=1, log_term=9)
        self.assertRaises(InvariantViolation, core.step, answer)

    def test_applied_behind_a_snapshot(self) -> None:
        """The applied index does not decrease after a snapshot was installed."""
        core = SingleCore(terms=(1, 1), commit=2, applied=2)
        core.step(StorageApplyResponse(to=1, entries=(Entry(1, 1),)))
        self.assertEqual(2, core.raw.applied)

    def test_crash_before_the_write(self) -> None:
        """A crash before a write loses the entries, but they were not acknowledged."""
        cluster = Cluster(3)
        cluster.elect(1)
        cluster[1].raw.propose(b"x")
        messages = cluster[1].process()[1]
        cluster.send(messages)
        cluster[2].process()
        for message in cluster.network:
            cluster.deliver(message)
        cluster.network.clear()
        self.assertEqual([], cluster[2].process()[1])
        last = cluster[2].storage.last_index()
        cluster[2].start()
        self.assertEqual(last, cluster[2].raw.last_index)
