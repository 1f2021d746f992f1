"""An exception in the callback of a request ends that request, and never the node."""

from typing import Any, NoReturn

from twisted.trial.unittest import SynchronousTestCase

from tests.selection import slow
from tests.support.commands import get, put, values
from tests.support.node_harness import make_harness
from tests.support.watch_harness import Recorder
from uring.core.keyspace.commands import Range
from uring.core.keyspace.keys import after
from uring.core.keyspace.records import CLIENT
from uring.core.watch import Watch
from uring.errors import Unavailable
from uring.raft_node.backup import streaming
from uring.raft_node.requests import queries


class Mistake(Exception):
    """The exception that the callbacks of these tests raise."""


def fail(*answer: Any) -> NoReturn:
    raise Mistake


class Broken(Recorder):
    """Fails when its watch begins."""

    def subscribed(self, revision: int) -> None:
        raise Mistake


class CallbackTests(SynchronousTestCase):
    """Each test makes one callback fail, and then sees that others are served."""

    def setUp(self) -> None:
        self.harness = make_harness(self.mktemp())
        self.addCleanup(self.harness.close)
        self.harness.settle()
        self.node = self.harness.node

    def check(self) -> None:
        """Check that the failure was logged once, and that the node still answers."""
        self.assertEqual(len(self.flushLoggedErrors(Mistake)), 1)
        write, read = self.harness.submit(put("after", "1")), self.harness.query(get("other"))
        self.harness.settle()
        self.assertEqual((values(write), values(read)), ([None], [None]))
        self.assertEqual(self.harness.stopped, [])

    def test_write(self) -> None:
        """The callback of a write."""
        self.node.engine.submit([put("a", "1")], fail)
        self.harness.settle()
        self.check()

    def test_read(self) -> None:
        """The callback of a linearizable read; one that came with it is answered."""
        self.node.engine.query([get("a")], fail)
        other = self.harness.query(get("a"))
        self.harness.settle()
        self.assertEqual(values(other), [None])
        self.check()

    def test_stale_read(self) -> None:
        """The callback of a read from the node's own state."""
        self.node.engine.query([get("a")], fail, stale=True)
        self.check()

    def test_read_that_times_out(self) -> None:
        """The callback of a read whose time is over; the next one is told, too."""
        others: list[Any] = []
        self.node.reads.add([get("a")], fail, -100.0)
        self.node.reads.add([get("a")], others.extend, -100.0)
        self.harness.pass_time(0.05)
        self.assertIsInstance(others[0], Unavailable)
        self.check()

    def test_lengthy_read(self) -> None:
        """The callback of a read that a thread answers."""
        self.patch(queries, "_is_slow", lambda query: True)
        self.node.engine.query([Range(CLIENT, after(CLIENT))], fail, stale=True)
        self.assertEqual(self.harness.reader.pending, 1)
        self.harness.reader.run_one()
        self.check()

    def test_backup(self) -> None:
        """The callback that takes the next piece of a backup."""
        source = self.node.engine.begin_backup()
        source.next(lambda piece: None)
        source.next(fail)
        self.harness.background.run_all()
        self.check()

    @slow
    def test_abandoned_backup(self) -> None:
        """The callback of a receiver that takes no piece of its backup for too long."""
        self.node.engine.begin_backup().on_abort = fail
        self.harness.pass_time(streaming.PATIENCE_SECONDS + 1)
        self.check()

    def test_watch(self) -> None:
        """A watch that fails while it begins is not kept."""
        self.assertRaises(Mistake, self.node.engine.watch, Watch(prefix=CLIENT), Broken())
        self.assertEqual(self.node.hub.count(CLIENT), 0)
