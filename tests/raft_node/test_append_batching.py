"""Appends that are delayed and joined for the followers that a commit does not wait for."""

from collections.abc import Sequence

from msgspec.structs import replace
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from tests.raft_node.membership_support import MembershipTestCase
from tests.raft_node.scripted_leader import ServingTestCase
from tests.support.commands import put
from tests.support.node_harness import TICK
from tests.support.watch_harness import Recorder
from uring.core.keyspace.commands import DeleteRange
from uring.core.keyspace.entry_encoding import Proposal, encode
from uring.core.watch import Watch
from uring.raft_node import applier
from uring.raft_node.outgoing_messages import BATCH_BYTES, BATCH_SECONDS, OutgoingMessages
from uring.raft_node.peers.messages import Forward, Report
from uring.raft_node.raft.messages import Append, Heartbeat, Message
from uring.raft_node.raft.types import Entry

SLOW = 3


def append(*indexes: int, commit: int = 0, to: int = SLOW, size: int = 1) -> Append:
    """Return a leader's Append with the entries at ``indexes``."""
    entries = tuple(Entry(term=1, index=index, data=bytes(size)) for index in indexes)
    before = indexes[0] - 1
    return Append(
        to=to, from_=1, term=1, prev_index=before, prev_term=1, entries=entries, commit=commit
    )


class AppendBatchingTests(SynchronousTestCase):
    def setUp(self) -> None:
        self.clock = Clock()
        self.sent: list[Message] = []

        def send(to: int, messages: Sequence[Message]) -> None:
            self.sent += messages

        self.outgoing = OutgoingMessages(self.clock, send, lambda work: work())
        self.addCleanup(self.outgoing.stop)
        for _ in range(2):  # the leader is busy
            self.outgoing.committed([SLOW])

    def send(self, *messages: Message) -> None:
        for message in messages:
            self.outgoing.send([message])

    def test_joined(self) -> None:
        """The slow follower gets consecutive entries in one Append, with the highest commit."""
        self.send(append(5, commit=3), append(6, commit=5))
        self.clock.advance(BATCH_SECONDS / 2)
        self.send(append(7, commit=4))
        self.assertEqual(self.sent, [])
        self.clock.advance(BATCH_SECONDS / 2)
        self.assertEqual(self.sent, [append(5, 6, 7, commit=5)])
        self.assertEqual(self.clock.getDelayedCalls(), [])

    def test_fast_follower(self) -> None:
        """The follower that the last commit has waited for gets each Append at once."""
        self.send(append(5, to=2))
        self.assertEqual(self.sent, [append(5, to=2)])

    def test_overtaken(self) -> None:
        """A follower gets its entries at once after a commit has waited for it."""
        self.send(append(5))
        self.outgoing.committed([2])
        self.send(append(6))
        self.assertEqual(self.sent, [append(5, 6)])

    def test_rare_commits(self) -> None:
        """An Append is not delayed if no other one is likely to follow soon."""
        self.clock.advance(BATCH_SECONDS)
        self.send(append(5))
        self.outgoing.committed([SLOW])
        self.send(append(6))
        self.assertEqual(self.sent, [append(5), append(6)])

    def test_clients(self) -> None:
        """Appends are delayed only after the follower has forwarded nothing between two reports."""
        self.outgoing.forwarded(SLOW)
        for index in (5, 6):
            self.outgoing.reported(SLOW, has_watches=False)
            self.send(append(index))
        self.assertEqual(self.sent, [append(5)])

    def test_large(self) -> None:
        """Entries are sent as soon as they have BATCH_BYTES together."""
        self.send(append(5, size=BATCH_BYTES // 2), append(6, size=BATCH_BYTES // 2))
        self.assertEqual(self.sent, [append(5, 6, size=BATCH_BYTES // 2)])

    def test_not_consecutive(self) -> None:
        """A message that does not continue the delayed Append is sent after it, without delay."""
        others = append(5), append(7), replace(append(6), term=2), Heartbeat(to=3, from_=1, term=1)
        for other in others:
            self.sent.clear()
            self.send(append(5), other)
            self.assertEqual(self.sent, [append(5), other])

    def test_stopped(self) -> None:
        """A node that has stopped sends nothing."""
        self.send(append(5))
        self.outgoing.stop()
        self.clock.advance(1)
        self.assertEqual(self.sent, [])


class LeaderTests(MembershipTestCase):
    def setUp(self) -> None:
        super().setUp()
        self.add(2)
        self.add(SLOW)
        self.write(2)

    def write(self, count: int) -> list[int]:
        """Let node 2 acknowledge puts; return the number of entries in each Append to SLOW."""
        counts = []
        for _ in range(count):
            answers = self.harness.submit(put("k", "v"))
            self.harness.settle()
            counts += self.entries_sent()
            self.acknowledge(2)
            self.assertEqual(len(answers), 1)
        return counts

    def entries_sent(self) -> list[int]:
        appends = [
            each for to, each in self.harness.mesh.sent if to == SLOW and type(each) is Append
        ]
        return [len(each.entries) for each in appends if each.entries]

    def report(self, has_watches: bool) -> None:
        report = Report(
            to=1, from_=SLOW, stamp=0, echo=0, held=0, body=b"", has_watches=has_watches
        )
        self.harness.node.peers.receive(SLOW, [report])

    def test_one_append(self) -> None:
        """Puts are answered without the slow follower, which then gets them together."""
        self.assertEqual(self.write(5), [])
        self.harness.clock.advance(BATCH_SECONDS)
        self.assertEqual(self.entries_sent(), [5])

    def test_heavy_entry(self) -> None:
        """Followers learn of the commit before the reply, unless the entry is applied quickly."""
        mesh, told = self.harness.mesh, []
        self.patch(applier, "HEAVY_STEPS", 5)
        for command in (put("k", "v"), DeleteRange(b"k", b"l")):
            self.harness.clock.advance(BATCH_SECONDS)

            def note(results: object) -> None:
                commit = self.harness.node.raft.commit
                told.append(any(getattr(each, "commit", 0) == commit for _, each in mesh.sent))

            self.harness.node.engine.submit([command], note)
            self.harness.settle()
            self.acknowledge(2)
        self.assertEqual(told, [False, True])

    def test_watches(self) -> None:
        """A follower gets each entry at once while it reports that it has watches."""
        self.report(has_watches=True)
        self.assertEqual(self.write(2), [1, 1])
        self.report(has_watches=False)
        self.assertEqual(self.write(2), [])

    def test_forwarded(self) -> None:
        """A follower gets the entry with its own commands at once."""
        batch = encode(Proposal(SLOW, 1, 1, 1, [put("k", "v")]))
        self.harness.node.peers.receive(SLOW, [Forward(to=1, from_=SLOW, sequence=1, batch=batch)])
        self.harness.settle()
        self.assertEqual(self.entries_sent(), [1])


class FollowerTests(ServingTestCase):
    def test_reports(self) -> None:
        """The reports of a follower say whether it has watches."""
        follower = self.follower()
        follower.serve()
        for has_watches in (False, True):
            if has_watches:
                follower.node.hub.subscribe(Watch(prefix=b"k"), Recorder())
            follower.node.health.send_soon()
            follower.harness.pass_time(TICK)
            reports = [each for _, each in follower.harness.mesh.sent if type(each) is Report]
            self.assertEqual(reports[-1].has_watches, has_watches)
