"""Queries that may take long, and computations: they run in threads."""

import sys

from twisted.trial.unittest import SynchronousTestCase

from tests.support.commands import get, put, values
from tests.support.disk import ManualDisk
from tests.support.node_harness import NodeHarness, make_harness
from uring.core.keyspace.commands import Range, RangeResult
from uring.core.keyspace.keys import after
from uring.core.keyspace.records import CLIENT
from uring.core.keyspace.work_budget import Budget
from uring.errors import Unavailable
from uring.raft_node.requests import queries
from uring.raft_node.requests.queries import QUICK_KEYS, SWITCH_SECONDS, short_switch_interval
from uring.raft_node.store.failures import StoreFailed

ALL = Range(CLIENT, after(CLIENT))


class NodeTestCase(SynchronousTestCase):
    """A leader with one key, whose threads work when they are told."""

    def setUp(self) -> None:
        self.harness: NodeHarness = make_harness(self.mktemp())
        self.addCleanup(self.harness.close)
        self.harness.settle()
        self.harness.submit(put("a", "1"))
        self.harness.settle()


class QueryTests(NodeTestCase):
    def setUp(self) -> None:
        super().setUp()
        self.patch(queries, "SMALL_BUDGET", Budget(0, 0))  # as if the ranges had many keys

    def test_in_a_thread(self) -> None:
        """A query that may read many keys does not keep the reactor; others are answered."""
        for stale in (True, False):
            answers = self.harness.query(ALL, stale)
            one = self.harness.query(get("a"), stale)
            few = self.harness.query(Range(CLIENT, after(CLIENT), limit=QUICK_KEYS), stale)
            self.harness.clock.advance(0)
            self.assertEqual((answers, values(one), values(few)), ([], ["1"], ["1"]))
            self.harness.settle()
            self.assertEqual(values(answers), ["1"])

    def test_long_scan_ends_when_its_client_leaves(self):
        self.patch(queries, "READER_BUDGET", Budget(0, 0))
        self.harness.node.engine.submit([put(f"k{it}", "") for it in range(100)], lambda _: None)
        self.harness.settle()
        for replies, expected in ([True] * 9, RangeResult), ([True, True, False], Unavailable):
            answers = []
            is_wanted = iter(replies).__next__
            self.harness.node.engine.query([ALL], answers.extend, is_wanted=is_wanted)
            self.harness.settle()
            self.assertIsInstance(answers[0], expected)

    def test_sees_what_was_there(self) -> None:
        """It is answered from the state of when it was its turn."""
        answers = self.harness.query(ALL, stale=True)
        self.harness.submit(put("a", "2"))
        self.harness.clock.advance(0)
        self.harness.disk.run_all()
        self.harness.clock.advance(0)
        self.assertEqual(values(self.harness.query(get("a"), stale=True)), ["2"])
        self.harness.reader.run_all()
        self.assertEqual(values(answers), ["1"])

    def test_state_that_cannot_be_read(self) -> None:
        """The client gets the error, and the node goes on until a write fails."""
        answers = self.harness.query(ALL, stale=True)
        self.harness.reader.fail_next(RuntimeError("the snapshot is gone"))
        self.harness.reader.run_one()
        (error,) = answers
        self.assertIsInstance(error, Unavailable)
        self.assertEqual(self.harness.stopped, [])

    def test_several(self) -> None:
        """Reads that are answered together do not depend on each other."""
        found, missing = self.harness.query(get("a")), self.harness.query(get("b"))
        self.harness.settle()
        self.assertEqual((values(found), values(missing)), (["1"], [None]))

    def test_several_after_a_failure(self) -> None:
        """If the database has failed, each read gets an error."""
        health = self.harness.directory.state.health
        self.patch(health, "failure", StoreFailed("the disk is gone"))
        answers = [self.harness.query(get("a")), self.harness.query(get("b"))]
        self.harness.settle()
        for (error,) in answers:
            self.assertIsInstance(error, Unavailable)


class BurstTests(NodeTestCase):
    def test_slow_ranges_yield_to_the_reactor_and_to_reads_of_single_keys(self) -> None:
        clock = self.harness.clock
        answer_within = queries.answer_within
        events = []

        def answer_slowly(*arguments, **options):
            clock.rightNow += 0.02
            events.append("range")
            clock.callLater(0, events.append, "reactor")
            return answer_within(*arguments, **options)

        self.patch(queries, "answer_within", answer_slowly)
        listings = [self.harness.query(ALL, stale=True) for _ in range(3)]
        self.assertEqual(values(self.harness.query(get("a"), stale=True)), ["1"])
        self.harness.settle()
        self.assertEqual(events, ["range", "reactor"] * 3)
        self.assertEqual(list(map(values, listings)), [["1"]] * 3)


class ComputeTests(NodeTestCase):
    def test_result(self) -> None:
        """The result and an exception come back; a node that has stopped computes nothing."""
        engine = self.harness.node.engine
        results = engine.compute(lambda: 6 * 7), engine.compute(lambda: 1 // 0)
        self.assertNoResult(results[0])
        self.harness.background.run_all()
        self.assertEqual(self.successResultOf(results[0]), 42)
        self.failureResultOf(results[1], ZeroDivisionError)
        self.harness.node.stop()
        self.failureResultOf(engine.compute(lambda: 1), Unavailable)

    def test_a_flush_does_not_wait_for_a_computation(self) -> None:
        reporter = self.harness.node.context.reporter = ManualDisk()
        result = self.harness.node.engine.compute(lambda: 42)
        self.harness.node.compaction.flush()
        self.harness.settle()
        self.assertNoResult(result)
        reporter.run_all()
        self.assertEqual(self.successResultOf(result), 42)


class SwitchIntervalTests(SynchronousTestCase):
    def test_short_while_it_lasts(self) -> None:
        """Threads take short turns until the last one who wants them has finished."""
        self.patch(queries, "_is_allowed", True)
        usual = sys.getswitchinterval()
        with short_switch_interval():
            with short_switch_interval():
                self.assertAlmostEqual(sys.getswitchinterval(), SWITCH_SECONDS)
            self.assertAlmostEqual(sys.getswitchinterval(), SWITCH_SECONDS)
        self.assertAlmostEqual(sys.getswitchinterval(), usual)
