"""Writes while a flush of the database takes long."""

from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from tests.selection import slow
from tests.support.commands import put, values
from tests.support.disk import JOURNAL_BYTES
from tests.support.node_harness import TICK, make_harness
from uring.core.keyspace.commands import Grant, PutResult, Range
from uring.core.keyspace.keys import after
from uring.core.keyspace.records import CLIENT
from uring.core.keyspace.work_budget import Budget
from uring.raft_node import applier
from uring.raft_node.maintenance import log_compaction
from uring.raft_node.maintenance.log_compaction import THROTTLE_SECONDS
from uring.raft_node.raft.messages import Vote, VoteResponse
from uring.raft_node.requests import queries
from uring.raft_node.store.state_writer import DatabaseWriter

VALUE = "v" * (JOURNAL_BYTES // 64)


class WriteTests(SynchronousTestCase):
    def test_during_a_flush(self):
        """Pending changes are written while the background thread is busy."""
        harness = make_harness(self.mktemp())
        self.addCleanup(harness.close)
        harness.settle()
        state = harness.directory.state
        state.gather_bytes = 100
        harness.node.compaction.flush()
        harness.submit(put("k", VALUE))
        harness.clock.advance(0)
        harness.disk.run_all()
        self.assertTrue(state.is_behind)
        harness.writer.run_all()
        self.assertFalse(state.is_behind)

    def test_writes_are_applied_while_queries_wait_for_the_reader(self):
        """The waiting queries still see the state from before these writes."""
        self.patch(queries, "SMALL_BUDGET", Budget(0, 0))  # as if the listing were long
        harness = make_harness(self.mktemp())
        self.addCleanup(harness.close)
        harness.settle()
        harness.directory.state.gather_bytes = 100
        listings = []
        for number in range(10):
            answers = harness.submit(put("k", f"{number}{VALUE}"))
            for _ in range(3):
                harness.clock.advance(TICK)
                harness.disk.run_all()
                harness.writer.run_all()
            self.assertEqual(list(map(type, answers)), [PutResult], number)
            listings.append(harness.query(Range(CLIENT, after(CLIENT)), stale=True))
        self.assertFalse(any(listings))
        harness.settle()
        self.assertEqual([values(each)[0][0] for each in listings], list("0123456789"))

    def test_work_since_the_flush(self):
        """A few entries that take long to apply lead to a flush, so that a restart is short."""
        self.patch(log_compaction, "REPLAY_STEPS", 100)
        for count, is_flushed in ((1, False), (100, True)):
            harness = make_harness(self.mktemp())
            self.addCleanup(harness.close)
            harness.settle()
            harness.node.engine.submit([Grant(1000)] * count, lambda results: None)
            harness.settle()
            state = harness.directory.state
            self.assertEqual(state.synced_index == state.applied_index, is_flushed)

    def test_files_are_freed_after_a_flush(self):
        """LevelDB may merge tables for some seconds, but an idle node does not look forever."""
        self.patch(log_compaction, "MERGE_CHECKS", 2)
        harness, freed = make_harness(self.mktemp()), []
        self.addCleanup(harness.close)
        self.patch(DatabaseWriter, "free_files", lambda writer: freed.append(writer))
        harness.node.compaction.flush()
        for _ in range(5):
            harness.settle()
            harness.pass_time(log_compaction.PAUSE_SECONDS)
        self.assertEqual(len(freed), 2)

    @slow
    def test_end_of_a_load(self):
        """Much work is flushed when the load has ended, but neither before, nor little work."""
        self.patch(log_compaction, "RESTED_STEPS", 100)
        self.patch(log_compaction, "PAUSE_STEPS", 10)
        harness = make_harness(self.mktemp())
        self.addCleanup(harness.close)
        harness.settle()
        state = harness.directory.state

        def work(puts_in_a_tick, ticks=60):
            for _ in range(ticks):
                for _ in range(puts_in_a_tick):
                    harness.submit(put("k", "v"))
                harness.clock.advance(TICK)
                harness.settle()

        synced = state.synced_index
        work(3)
        self.assertEqual(state.synced_index, synced)
        work(0)
        self.assertEqual(state.synced_index, state.applied_index)
        work(1, 5)
        work(0)
        self.assertLess(state.synced_index, state.applied_index)

    def test_after_a_heavy_entry(self):
        """The changes of a heavy entry are written after the clients that waited have a reply."""
        self.patch(applier, "SLICE_STEPS", 20)
        for count, is_delayed in ((1, False), (100, True)):
            harness = make_harness(self.mktemp())
            self.addCleanup(harness.close)
            harness.settle()
            state = harness.directory.state
            state.gather_bytes = 100
            harness.node.engine.submit([put("k", "v")] * count, lambda results: None)
            harness.clock.advance(0)
            harness.disk.run_all()
            harness.writer.run_all()
            self.assertEqual(state.has_room, not is_delayed)
            harness.clock.advance(log_compaction.CLIENTS_FIRST_SECONDS)
            harness.writer.run_all()
            self.assertTrue(state.has_room)

    def test_size_of_the_log(self):
        """A limit for the bytes of the log leads to a flush before the journal is half full."""
        for limit, is_flushed in ((JOURNAL_BYTES, False), (len(VALUE), True)):
            harness = make_harness(self.mktemp(), log_bytes_max=limit)
            self.addCleanup(harness.close)
            harness.settle()
            harness.submit(put("k", VALUE))
            harness.settle()
            state = harness.directory.state
            self.assertEqual(state.synced_index == state.applied_index, is_flushed)
            self.assertGreater(harness.directory.log.kept_bytes, len(VALUE))


class ThrottleTests(SynchronousTestCase):
    def setUp(self) -> None:
        self.harness = make_harness(self.mktemp())
        self.addCleanup(self.harness.close)
        self.harness.settle()

    def put(self) -> float:
        """Return how long a put takes while the thread that flushes does no work."""
        harness, began = self.harness, self.harness.clock.seconds()
        answers = harness.submit(put("k", VALUE))
        harness.clock.advance(0)
        harness.disk.run_all()
        while not answers:
            harness.clock.advance(TICK)
            harness.disk.run_all()
        self.assertIsInstance(answers[0], PutResult)
        return harness.clock.seconds() - began

    def test_long_flush(self) -> None:
        """If a flush takes longer than the request timeout, puts slow down but do not fail."""
        while self.harness.directory.log.journal.used < JOURNAL_BYTES * 3 // 4:
            self.assertEqual(self.put(), 0)
        while self.harness.clock.seconds() < THROTTLE_SECONDS * 3 / 4:
            self.assertLess(self.put(), 1)
        self.assertEqual(self.harness.node.context.measures.journal_waits, 1)

    def delayed_put(self) -> list[Any]:
        while not self.put():
            pass
        answers = self.harness.submit(put("k", VALUE))
        self.harness.clock.advance(0)
        self.harness.disk.run_all()
        self.assertEqual(answers, [])
        return answers

    def test_votes(self) -> None:
        """Responses to pre-votes and votes do not wait behind delayed entries."""
        self.delayed_put()
        node, sent = self.harness.node, self.harness.mesh.sent
        node.raft.step_down()
        term = node.raft.term + 1
        for pre in (True, False):
            sent.clear()
            vote = Vote(to=1, from_=2, term=term, last_index=999, last_term=term - 1, pre=pre)
            node.peers.receive(2, [vote])
            self.harness.clock.advance(0)
            self.harness.disk.run_all()
            self.assertIn(VoteResponse, [type(each) for _, each in sent])

    def test_end_of_the_flush(self) -> None:
        """A delayed put is written as soon as the flush has ended."""
        answers = self.delayed_put()
        self.harness.settle()
        self.assertIsInstance(answers[0], PutResult)
