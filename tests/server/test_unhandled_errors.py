"""Errors that nobody caught: which of them stop the node."""

import gc
from typing import Any

from twisted.internet.defer import Deferred
from twisted.internet.task import Clock, deferLater
from twisted.logger import Logger, globalLogPublisher
from twisted.python.failure import Failure
from twisted.trial.unittest import SynchronousTestCase, TestCase

from tests.raft_node.peers.base import MeshHarness
from tests.selection import slow
from tests.support.waiting import TEST_SECONDS
from uring.errors import NodeFailure, stops_node_on_error
from uring.raft_node.fail_stop import ProgramTooOld
from uring.raft_node.peers.mesh import SWEEP_SECONDS, Mesh
from uring.raft_node.raft.invariants import InvariantViolation
from uring.raft_node.store.failures import StoreDamaged, StoreFailed
from uring.server.log_observers import UnhandledErrors
from uring.utils.reactor.fair_share import FairShare

ERRORS = (ZeroDivisionError, StoreFailed, InvariantViolation, NodeFailure)


def fail(error: Exception) -> None:
    raise error


class UnhandledTests(TestCase):
    """Real errors in a real reactor."""

    timeout = TEST_SECONDS

    def setUp(self) -> None:
        from twisted.internet import reactor

        self.reactor: Any = reactor
        self.reasons: list[str] = []
        observer = UnhandledErrors(self.reasons.append)
        globalLogPublisher.addObserver(observer)
        self.addCleanup(globalLogPublisher.removeObserver, observer)

    async def settle(self) -> int:
        """Let what was planted happen; return how many errors were logged."""
        await deferLater(self.reactor, 0.01, lambda: None)
        gc.collect()
        return len(self.flushLoggedErrors(*ERRORS))

    async def test_store_and_consensus(self) -> None:
        """An error of the store or of Raft stops the node, wherever it happens, and once."""
        self.reactor.callLater(0, fail, StoreFailed("no disk"))
        self.reactor.callFromThread(fail, InvariantViolation("5.2", "two leaders"))
        self.assertEqual(await self.settle(), 2)
        (reason,) = self.reasons
        self.assertIn("unhandled error", reason)

    async def test_deferred(self) -> None:
        """So does one in a Deferred whose error nobody took."""

        async def planted() -> None:
            fail(StoreDamaged("a checksum is wrong"))

        waiting = Deferred.fromCoroutine(planted())
        del waiting
        self.assertEqual((await self.settle(), len(self.reasons)), (1, 1))

    async def test_all_others(self) -> None:
        """Any other error ends only what it happened in: no request can stop the node."""
        self.reactor.callLater(0, fail, ZeroDivisionError("in a timer"))
        waiting: Deferred[None] = Deferred()
        waiting.addCallback(lambda _: fail(ZeroDivisionError("in a request")))
        waiting.callback(None)
        del waiting
        self.assertEqual((await self.settle(), self.reasons), (2, []))

    async def test_work_of_the_whole_node(self) -> None:
        """Work that the whole node depends on stops it by whatever it raises."""

        @stops_node_on_error
        def dial(address: str) -> None:
            raise ZeroDivisionError(address)

        self.reactor.callLater(0, dial, "b:1")
        self.assertEqual(await self.settle(), 1)
        (reason,) = self.reasons
        self.assertIn("dial: ZeroDivisionError: b:1", reason)

    @slow
    async def test_caught(self) -> None:
        """An error that the node has caught and logged counts as handled."""
        Logger(namespace="uring.watch").failure("dropped", Failure(StoreFailed("one file")))
        self.assertEqual((await self.settle(), self.reasons), (1, []))

    def test_marked(self) -> None:
        """The errors themselves say that they stop the node."""
        for kind in (StoreFailed, StoreDamaged, InvariantViolation, ProgramTooOld, NodeFailure):
            self.assertTrue(getattr(kind, "stops_node", False), kind)


class RecurringTests(SynchronousTestCase):
    """Work that comes again and again."""

    def test_connections_to_members(self) -> None:
        """An error while members are dialled or looked after stops the node: nobody else would."""
        harness = MeshHarness()
        harness.mesh.add_seed("b:1")
        self.patch(Mesh, "unreachable", lambda *about: fail(ZeroDivisionError("planted")))
        harness.fail()
        harness.attempts.clear()  # only an error that nobody holds any more is logged
        gc.collect()
        harness.mesh.opened(None)  # type: ignore[arg-type]
        self.assertRaises(NodeFailure, harness.clock.advance, SWEEP_SECONDS)
        self.assertEqual(len(self.flushLoggedErrors(NodeFailure)), 1)

    def test_turns_of_clients(self) -> None:
        """An error in the work for one client does not hold up the others."""
        clock, served = Clock(), list[str]()
        turns = FairShare(clock)
        turns.later(lambda: fail(ZeroDivisionError("planted")), True)
        turns.later(lambda: served.append("b"), True)
        self.assertRaises(ZeroDivisionError, clock.advance, 0)
        clock.advance(0)
        self.assertEqual(served, ["b"])
