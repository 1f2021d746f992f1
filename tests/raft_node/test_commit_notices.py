"""Commit indexes that can wait for the next Append."""

from collections.abc import Callable

from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from uring.raft_node.outgoing_messages import NOTICE_SECONDS, OutgoingMessages
from uring.raft_node.raft.messages import Append, Heartbeat, Message
from uring.raft_node.raft.types import Entry


def append(commit: int, *entries: Entry, to: int = 2) -> Append:
    """Return a leader's Append with the commit index ``commit``."""
    return Append(to=to, from_=1, term=1, prev_index=9, prev_term=1, entries=entries, commit=commit)


class CommitNoticesTests(SynchronousTestCase):
    """The messages that are sent, and their delays."""

    def setUp(self) -> None:
        self.clock = Clock()
        self.late: list[tuple[int, list[Message]]] = []

        def guarded(work: Callable[[], None]) -> None:
            work()

        def send(to: int, batch: list[Message]) -> None:
            self.late.append((to, batch))

        self.messages = OutgoingMessages(self.clock, send, guarded)
        self.addCleanup(self.messages.stop)
        for _ in range(2):  # the leader is busy
            self.outgoing([append(4, Entry(term=1, index=10))])

    def outgoing(self, messages: list[Message]) -> dict[int, list[Message]]:
        """Return the messages that leave at once, by receiver."""
        earlier, self.late = self.late, []
        self.messages.send(messages)
        at_once, self.late = dict(self.late), earlier
        return at_once

    def test_alone_it_waits_and_then_goes(self) -> None:
        """A notice leaves after some milliseconds when nothing else has to be said, once."""
        self.assertEqual(self.outgoing([append(5), append(5, to=3)]), {})
        self.clock.advance(NOTICE_SECONDS * 0.9)
        self.assertEqual(self.late, [])
        self.clock.advance(NOTICE_SECONDS)
        self.assertEqual(self.late, [(2, [append(5)]), (3, [append(5, to=3)])])
        self.clock.advance(10)
        self.assertEqual(len(self.late), 2)

    def test_not_busy(self) -> None:
        """After an idle time, a notice is sent at once: no other Append will soon follow."""
        self.clock.advance(1)
        self.outgoing([append(5, Entry(term=1, index=11))])
        self.assertEqual(self.outgoing([append(6)]), {2: [append(6)]})

    def test_slow_disk(self) -> None:
        """Notices are delayed if a client writes soon after each commit, even after slow ones."""
        self.clock.advance(1)
        self.outgoing([append(5, Entry(term=1, index=11))])
        self.clock.advance(1)
        self.outgoing([append(6)])
        self.outgoing([append(6, Entry(term=1, index=12))])
        self.clock.advance(1)
        self.assertEqual(self.outgoing([append(7)]), {})

    def test_newest_counts(self) -> None:
        """Of several notices only the last one is sent."""
        self.outgoing([append(5)])
        self.outgoing([append(6)])
        self.clock.advance(NOTICE_SECONDS)
        self.assertEqual(self.late, [(2, [append(6)])])

    def test_next_append_says_it(self) -> None:
        """An Append with entries makes the notice needless, for its receiver alone."""
        entries = append(6, Entry(term=1, index=10))
        self.outgoing([append(5), append(5, to=3)])
        self.assertEqual(self.outgoing([entries]), {2: [entries]})
        self.clock.advance(NOTICE_SECONDS)
        self.assertEqual(self.late, [(3, [append(5, to=3)])])

    def test_steady_load(self) -> None:
        """Entries always leave with their commit index, on which changes of the members rely."""
        for commit in range(5, 10):
            self.messages.committed([3])
            entries = append(commit, Entry(term=1, index=10, data=b"x"))
            self.assertEqual(self.outgoing([append(commit)]), {})
            self.assertEqual(self.outgoing([entries]), {2: [entries]})

    def test_whole_time(self) -> None:
        """The timer of a notice that was replaced by entries does not send a later one early."""
        self.outgoing([append(5)])
        self.clock.advance(NOTICE_SECONDS / 2)
        self.outgoing([append(5, Entry(term=1, index=10))])
        self.outgoing([append(6)])
        self.clock.advance(NOTICE_SECONDS / 2)
        self.assertEqual(self.late, [])
        self.clock.advance(NOTICE_SECONDS / 2)
        self.assertEqual(self.late, [(2, [append(6)])])

    def test_newer_notice_keeps_the_time(self) -> None:
        """A notice that replaces another one does not make the follower wait longer."""
        for commit in (5, 6):
            self.outgoing([append(commit)])
            self.clock.advance(NOTICE_SECONDS / 2)
        self.assertEqual(self.late, [(2, [append(6)])])

    def test_other_messages_take_it_along(self) -> None:
        """A notice goes before anything else that is sent the same way."""
        beat = Heartbeat(to=2, from_=1, term=1)
        self.outgoing([append(5)])
        self.assertEqual(self.outgoing([beat]), {2: [append(5), beat]})
        self.clock.advance(NOTICE_SECONDS)
        self.assertEqual(self.late, [])

    def test_older_append_does_not_replace_it(self) -> None:
        """An Append that was made with an earlier commit index leaves the notice needed."""
        entries = append(4, Entry(term=1, index=10))
        self.outgoing([append(5)])
        self.assertEqual(self.outgoing([entries]), {2: [append(5), entries]})

    def test_proposer_does_not_wait(self) -> None:
        """A follower learns at once of the commit of its own batch, but not of later ones."""
        self.messages.awaited(2, 7)
        self.assertEqual(self.outgoing([append(6)]), {2: [append(6)]})
        self.assertEqual(self.outgoing([append(7)]), {2: [append(7)]})
        self.assertEqual(self.outgoing([append(8)]), {})

    def test_stopped(self) -> None:
        """Nothing leaves any more once it is stopped."""
        self.outgoing([append(5)])
        self.messages.stop()
        self.clock.advance(1)
        self.assertEqual(self.late, [])
