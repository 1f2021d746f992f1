"""Flow control, limits, proposals and malformed messages."""

from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from tests.raft_node.raft.memory_network import Cluster
from tests.raft_node.raft.single_core import SingleCore
from uring.raft_node.raft.invariants import InvariantViolation
from uring.raft_node.raft.messages import Append, AppendResponse, Heartbeat, HeartbeatResponse
from uring.raft_node.raft.progress import ProgressState
from uring.raft_node.raft.types import (
    ConfChange,
    ConfChangeKind,
    ConfChangeSingle,
    Entry,
    ProposalDropped,
)


def append(
    term: int, prev: tuple[int, int], *entries: Entry, commit: int = 0, from_: int = 2
) -> Append:
    """Return an Append whose entries follow the (term, index) ``prev``."""
    return Append(
        to=1,
        from_=from_,
        term=term,
        prev_term=prev[0],
        prev_index=prev[1],
        entries=entries,
        commit=commit,
    )


def acknowledge(core: SingleCore, from_: int, index: int) -> None:
    core.step(AppendResponse(to=1, from_=from_, term=core.raw.term, index=index))


class Flow(SynchronousTestCase):
    """The number and the size of Appends in flight."""

    def _replicating(self, **settings: Any) -> SingleCore:
        core = SingleCore(**settings).lead()
        for voter in (2, 3):
            acknowledge(core, voter, 1)
        core.take()
        return core

    def _sent_to_2(self, core: SingleCore) -> list[Append]:
        return [message for message in core.taken(Append) if message.to == 2]

    def test_one_probe_at_a_time(self) -> None:
        """Until it is known where the logs agree, one Append is under way, not more."""
        core = SingleCore().lead()
        core.raw.propose(b"a")
        core.raw.propose(b"b")
        self.assertEqual([], self._sent_to_2(core))
        acknowledge(core, 2, 1)
        entries = [entry.index for m in self._sent_to_2(core) for entry in m.entries]
        self.assertEqual([2, 3], entries)

    def test_probe_is_repeated_without_entries(self) -> None:
        """A follower that answers many heartbeats at once gets the missing entries only twice."""
        core = self._replicating()
        core.raw.propose(b"a")
        core.take()
        core.raw.report_unreachable(2)
        for _ in range(50):
            core.step(HeartbeatResponse(to=1, from_=2, term=1))
        core.raw.propose(b"b")
        self.assertEqual([1, 1] + [0] * 48, [len(m.entries) for m in self._sent_to_2(core)])

    def test_lost_probe(self) -> None:
        """The response to an empty probe starts the replication."""
        core = self._replicating()
        core.raw.report_unreachable(2)
        core.raw.propose(b"a")
        for _ in range(2):
            core.take()
            core.step(HeartbeatResponse(to=1, from_=2, term=1))
        (probe,) = self._sent_to_2(core)
        self.assertEqual((), probe.entries)
        acknowledge(core, 2, probe.prev_index)
        self.assertEqual([b"a"], [e.data for m in self._sent_to_2(core) for e in m.entries])

    def test_window_in_messages(self) -> None:
        """No more Appends are under way than the window holds; an answer makes room."""
        core = self._replicating(max_inflight_messages=2)
        for data in (b"a", b"b", b"c"):
            core.raw.propose(data)
        self.assertEqual([2, 3], [m.entries[0].index for m in self._sent_to_2(core)])
        self.assertTrue(core.raw.status().progress[2].inflights.is_full)
        acknowledge(core, 2, 2)
        self.assertEqual([4], [m.entries[0].index for m in self._sent_to_2(core)])

    def test_window_in_bytes(self) -> None:
        """The window is full too when the data in it passes its bytes."""
        core = self._replicating(max_inflight_bytes=100, max_append_bytes=100)
        for _ in range(4):
            core.raw.propose(b"x" * 60)
        self.assertEqual(2, len(self._sent_to_2(core)))
        self.assertEqual(120, core.raw.status().progress[2].inflights.bytes)

    def test_heartbeat_answer_unblocks_full_window(self) -> None:
        """An empty Append clears a window whose messages were all lost."""
        core = self._replicating(max_inflight_messages=1)
        core.raw.propose(b"a")
        core.raw.propose(b"b")
        core.take()
        core.step(HeartbeatResponse(to=1, from_=2, term=1))
        (probe,) = self._sent_to_2(core)
        self.assertEqual((2, ()), (probe.prev_index, probe.entries))
        core.step(
            AppendResponse(to=1, from_=2, term=1, index=2, reject=True, hint_index=1, hint_term=1)
        )
        (again,) = self._sent_to_2(core)
        self.assertEqual([2, 3], [entry.index for entry in again.entries])

    def test_append_size(self) -> None:
        """An Append holds as many entries as its limit allows, and one in any case."""
        core = SingleCore(max_append_bytes=50).lead()
        for data in (b"x" * 100, b"y" * 10, b"z" * 10):
            core.raw.propose(data)
        acknowledge(core, 2, 1)
        sizes = [[len(entry.data) for entry in m.entries] for m in self._sent_to_2(core)]
        self.assertEqual([[100], [10, 10]], sizes)

    def test_unreachable_follower_is_probed(self) -> None:
        """When the transport reports a loss, the leader probes again from what matches."""
        core = self._replicating()
        core.raw.propose(b"a")
        core.take()
        core.raw.report_unreachable(2)
        progress = core.raw.status().progress[2]
        self.assertEqual((ProgressState.PROBE, 2), (progress.state, progress.next))

    def test_reports_of_strangers(self) -> None:
        """A loss on the way to a node that is no member changes nothing, nor does a report to a
        node that does not lead.
        """
        core = self._replicating()
        core.raw.report_unreachable(9)
        core.raw.report_snapshot(9, True)
        core.raw.report_snapshot(2, True)
        self.assertEqual(ProgressState.REPLICATE, core.raw.status().progress[2].state)
        follower = SingleCore()
        follower.raw.report_unreachable(2)
        follower.raw.report_snapshot(2, False)
        self.assertEqual([], follower.take())

    def test_own_acknowledgement_after_removal(self) -> None:
        """A leader whose write completes after it was removed does not count it."""
        core = self._replicating()
        core.raw.propose(b"a")
        ready = core.raw.ready()
        core.raw.apply_conf_change(ConfChange((ConfChangeSingle(ConfChangeKind.REMOVE_NODE, 1),)))
        core.write(ready)
        self.assertEqual(1, core.raw.commit)

    def test_message_without_a_term(self) -> None:
        """A message that must have a term and has none is ignored."""
        core = SingleCore()
        core.step(append(0, (0, 0), Entry(1, 1)))
        core.step(Heartbeat(to=1, from_=2, term=0))
        self.assertEqual((0, []), (core.raw.leader_id, core.take()))

    def test_entries_that_do_not_follow(self) -> None:
        """Entries that do not follow the preceding one violate an invariant."""
        core = SingleCore(terms=(1, 1))
        message = append(1, (1, 2), Entry(1, 2))
        self.assertRaises(InvariantViolation, core.step, message)

    def test_heartbeat_commit_never_beyond_match(self) -> None:
        """A heartbeat carries no commit index beyond what the follower is known to match."""
        core = SingleCore().lead()
        core.raw.propose(b"a")
        core.take()
        acknowledge(core, 3, 2)
        core.take()
        core.tick()
        commits = {message.to: message.commit for message in core.taken(Heartbeat)}
        self.assertEqual({2: 0, 3: 2}, commits)


class Proposing(SynchronousTestCase):
    """When proposals are taken."""

    def test_no_leader(self) -> None:
        """Without a leader a proposal is refused at once."""
        self.assertRaises(ProposalDropped, SingleCore().raw.propose, b"x")
        candidate = SingleCore()
        candidate.raw.campaign()
        self.assertRaises(ProposalDropped, candidate.raw.propose, b"x")

    def test_follower_refuses(self) -> None:
        """A follower refuses proposals."""
        cluster = Cluster(3)
        cluster.elect(1)
        self.assertRaises(ProposalDropped, cluster[2].raw.propose, b"x")

    def test_nothing_proposed(self) -> None:
        """An empty batch is refused and takes no place in the log."""
        core = SingleCore().lead()
        self.assertRaises(ProposalDropped, core.raw.propose)
        self.assertEqual(1, core.raw.last_index)

    def test_uncommitted_bytes(self) -> None:
        """Proposals are refused while too much data is uncommitted."""
        core = SingleCore(max_uncommitted_bytes=100).lead()
        core.raw.propose(b"x" * 80)
        self.assertRaises(ProposalDropped, core.raw.propose, b"y" * 80)
        core.raw.propose(b"")
        core.take()
        acknowledge(core, 2, core.raw.last_index)
        core.take()
        self.assertEqual(0, core.raw._state.uncommitted_bytes)
        core.raw.propose(b"y" * 80)

    def test_first_proposal_may_be_any_size(self) -> None:
        """While nothing else is uncommitted, a proposal larger than the limit is taken."""
        core = SingleCore(max_uncommitted_bytes=10).lead()
        core.raw.propose(b"x" * 1000)
        self.assertEqual(1000, core.raw._state.uncommitted_bytes)

    def test_several_entries_exceeded_the_limit_together(self) -> None:
        """Several entries larger than the limit are refused, because they are written at once."""
        core = SingleCore(max_uncommitted_bytes=100).lead()
        self.assertRaises(ProposalDropped, core.raw.propose, b"x" * 80, b"y" * 80)
        core.raw.propose(b"x" * 40, b"y" * 40)

    def test_committed_entries_come_in_pages(self) -> None:
        """The size of the entries that are being applied is limited."""
        core = SingleCore(max_committed_bytes_per_ready=200).lead()
        last = core.raw.propose(*[b"x" * 100] * 5)
        core.take()
        acknowledge(core, 2, last)
        pages = []
        while core.raw.has_ready():
            ready = core.raw.ready()
            core.write(ready)
            if ready.apply is not None:
                pages.append(len(ready.apply.entries))
                (response,) = ready.apply.responses
                core.step(response)
        self.assertEqual([2, 1, 1, 1, 1], pages)
        self.assertEqual(last, core.raw.applied)
