"""The reserve of disk space: what is refused below it, and what goes on."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from msgspec import msgpack, structs
from twisted.trial.unittest import SynchronousTestCase

from tests.node.test_node import NodeTestCase
from tests.support.commands import cas, delete, get, put, value, values
from tests.support.memory_state import MemoryState
from tests.support.node import TICK, Bench
from uring.errors import DiskFull
from uring.keyspace.commands import (
    ASSIGNMENT,
    IMPORT,
    Command,
    Grant,
    KeepAlive,
    Once,
    Put,
    Revoke,
    Txn,
)
from uring.keyspace.keys import AUTH
from uring.node.maintenance.disk_space import CHECK_SECONDS, grows
from uring.peers.messages import Report
from uring.raft.messages import Heartbeat
from uring.store import leveldb
from uring.store.disk_thread import Job
from uring.store.records import DATA, DATA_END
from uring.store.state import StateStore
from uring.store.value_log import ValueLog

RESERVE = 100 << 20


class GrowthTests(SynchronousTestCase):
    """Which commands may make the state larger."""

    def test_commands(self) -> None:
        """Puts need space; deletions and renewals do not, also within other commands."""
        check = cas("k", None, "v").compares
        growing: list[Command] = [
            put("k", "v"),
            cas("k", None, "v"),
            Txn((), (put("k", "v"),)),
            Txn(check, (delete("k"),), (put("k", "v"),)),
            Txn((), (Txn((), (put("k", "v"),)),)),
            Grant(1000),
            Once("o", put("k", "v")),
        ]
        others: list[Command] = [
            delete("k"),
            Txn(check, (delete("k"), get("k"))),
            KeepAlive(1),
            Revoke(1),
            Once("o", delete("k")),
            Txn((), (Put(AUTH, b"the other tokens"),)),
        ]
        self.assertEqual([grows(each, MemoryState()) for each in growing], [True] * len(growing))
        self.assertEqual([grows(each, MemoryState()) for each in others], [False] * len(others))

    def test_partitions(self) -> None:
        """Partitions can be assigned and released, but clients cannot store more by such keys."""
        state, owner = MemoryState(), put("partitions/jobs/owners/7/0", "{}")
        self.assertFalse(grows(Txn((), (Txn((), (owner,)),), label=ASSIGNMENT), state))
        self.assertTrue(grows(owner, state))
        state.put(owner.key, b"a record")
        self.assertFalse(grows(Txn((), (owner,)), state))
        self.assertTrue(grows(Put(owner.key, bytes(2000)), state))

    def test_imported_rings(self) -> None:
        self.assertTrue(grows(Txn((), (Put(b"sring/a", b""),), label=IMPORT), MemoryState()))


class ReserveTests(NodeTestCase):
    """A node whose disk fills up."""

    def setUp(self) -> None:
        self.free = 10 * RESERVE

    def watched(self) -> Bench:
        bench = self.leader(free_bytes=lambda: self.free, disk_reserve=RESERVE)
        self.look(bench)
        return bench

    def look(self, bench: Bench) -> None:
        bench.pass_time(CHECK_SECONDS + 0.1)
        bench.settle()

    def answer(self, bench: Bench, command: Command) -> object:
        answers = bench.submit(command)
        bench.settle()
        (answer,) = answers
        return answer

    def test_growth_is_refused_and_the_rest_goes_on(self) -> None:
        """Below the reserve writes are refused, reads and deletes are not; it clears by itself."""
        bench = self.watched()
        self.assertIsNone(value(self.answer(bench, put("k", "v"))))
        self.free = RESERVE - 1
        self.look(bench)
        refusal = self.answer(bench, put("l", "v"))
        assert isinstance(refusal, DiskFull)
        self.assertIn("deletes still work", str(refusal))
        self.assertEqual(len(bench.node.engine.status()["faults"]), 1)
        reads = bench.query(get("k"))
        bench.settle()
        self.assertEqual(values(reads), ["v"])
        self.assertEqual(value(self.answer(bench, delete("k"))), "v")
        self.free = 2 * RESERVE
        self.look(bench)
        self.assertIsNone(value(self.answer(bench, put("l", "v"))))
        self.assertEqual(bench.node.engine.status()["faults"], [])

    def test_quota(self) -> None:
        """Above the quota, puts are refused until enough keys are deleted."""
        bench = self.leader(quota=1 << 20)
        keys = [f"k{number}" for number in range(20)]
        for key in keys:
            self.answer(bench, put(key, "x" * 100_000))
        bench.node.compaction.flush()
        for part in (keys[:5], keys[5:15]):
            for _ in range(3):
                self.look(bench)
            self.assertIsInstance(self.answer(bench, put("l", "v")), DiskFull)
            self.assertIn("--quota-mb (1)", bench.node.engine.status()["faults"][0])
            for key in part:
                self.assertEqual(value(self.answer(bench, delete(key))), "x" * 100_000)
        for _ in range(3):
            self.look(bench)
        self.assertIsNone(value(self.answer(bench, put("l", "v"))))

    def test_quota_and_old_values(self) -> None:
        """If only replaced values exceed the quota, the node releases their space by itself."""
        bench = self.leader(quota=1 << 20)
        for _ in range(20):
            self.answer(bench, put("k", "x" * 100_000))
            bench.directory.state.write_all()
        bench.node.compaction.flush()
        for _ in range(4):
            self.look(bench)
        self.assertIsNone(value(self.answer(bench, put("l", "v"))))

    def test_space_of_deleted_keys(self) -> None:
        """Below the reserve, LevelDB releases the space of deleted keys at once."""
        bench = self.watched()
        keys = [f"k{number}" for number in range(20)]
        for key in keys:
            self.answer(bench, put(key, "x" * 100_000))
        bench.node.compaction.flush()
        bench.settle()
        database = bench.directory.state.database
        self.assertGreater(database.size(DATA, DATA_END), 2_000_000)
        for key in keys:
            self.answer(bench, delete(key))
        self.free = RESERVE - 1
        for _ in range(3):
            self.look(bench)
        self.assertLess(database.size(DATA, DATA_END), 1_000_000)

    def test_space_is_released_again(self) -> None:
        """Tables are merged again only when a considerable amount was deleted."""
        merge, merged = StateStore.merge, []

        def count(state: StateStore) -> Iterator[Job]:
            merged.append(state.applied_index)
            return merge(state)

        self.patch(StateStore, "merge", count)
        bench = self.watched()
        keys = [f"k{number}" for number in range(RESERVE // 10 // 1_000_000 + 1)]
        for key in keys:
            self.answer(bench, put(key, "x" * 1_000_000))
        self.free = 0
        for _ in range(3):
            self.look(bench)
        self.assertEqual(len(merged), 1)
        for key in keys:
            self.answer(bench, delete(key))
        for _ in range(3):
            self.look(bench)
        self.assertEqual(len(merged), 2)

    def test_writes_while_space_is_released(self) -> None:
        """If the journal becomes full meanwhile, writes do not wait until all space is released."""
        self.patch(leveldb, "MERGED_BYTES", 100_000)
        bench = self.watched()
        end_flush, flushes = ValueLog.end_flush, []

        def count(values: ValueLog, deleted: bytes) -> Any:
            flushes.append(bench.directory.state.applied_index)
            return end_flush(values, deleted)

        self.patch(ValueLog, "end_flush", count)
        for number in range(20):
            self.answer(bench, put(f"k{number}", "x" * 100_000))
        self.free = 0
        bench.pass_time(CHECK_SECONDS + 0.1)
        bench.background.run_one()
        answers: list[Any] = [None]
        while answers:  # until a write must wait
            answers = bench.submit(delete("k"))
            bench.clock.advance(0)
            bench.disk.run_all()
        flushes.clear()
        while not answers:
            bench.background.run_one()
            bench.clock.advance(0)
            bench.disk.run_all()
        self.assertLess(len(flushes), 5)
        bench.settle()
        self.assertGreater(len(flushes), 20)

    def test_no_flicker(self) -> None:
        """At the edge of the reserve a node does not change its mind at every look."""
        bench = self.watched()
        self.free = RESERVE - 1
        self.look(bench)
        self.free = RESERVE + 1
        self.look(bench)
        self.assertIsInstance(self.answer(bench, put("k", "v")), DiskFull)

    def test_others_are_told(self) -> None:
        """A node tells the others at once when its disk gets low, and who connects later."""
        bench = self.watched()
        self.free = 0
        self.look(bench)
        bench.pass_time(2 * TICK)
        last = {to: each for to, each in bench.mesh.sent if isinstance(each, Report)}
        self.assertEqual(len(last), 9)
        self.assertTrue(all(b"space" in each.body for each in last.values()))
        bench.mesh.sent.clear()
        bench.node.peers.on_up(3)
        bench.pass_time(2 * TICK)
        self.assertIn(3, {to for to, each in bench.mesh.sent if isinstance(each, Report)})

    def test_leader_without_space(self) -> None:
        """A follower refuses what its leader's disk cannot take, until that says otherwise."""
        bench = self.bench(bootstrap=False)
        bench.node.admission.clusters[2] = b"c" * 16
        bench.node.peers.receive(2, [Heartbeat(to=1, from_=2, term=1)])
        bench.settle()
        self.assertEqual(bench.node.engine.status()["leader"], 2)

        def report(node_id: int, is_low: bool) -> None:
            health = structs.replace(
                bench.node.health.own(), fault_codes=("space",) if is_low else ()
            )
            body = msgpack.encode(health)
            message = Report(to=1, from_=node_id, stamp=1, echo=0, held=0, body=body)
            bench.node.peers.receive(node_id, [message])

        for is_low in (True, False, True):
            report(2, is_low)
            answers = bench.submit(put("k", "v"))
            self.assertEqual([type(each) for each in answers], [DiskFull] if is_low else [])
        self.assertIn("node 2", str(answers[0]))
        report(3, True)
        report(2, False)
        self.assertEqual(bench.submit(put("k", "v")), [])
