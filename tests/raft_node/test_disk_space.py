"""The reserve of disk space: what is refused below it, and what goes on."""

from collections.abc import Iterator
from typing import Any

from msgspec import msgpack, structs
from twisted.trial.unittest import SynchronousTestCase

from tests.raft_node.base import NodeTestCase
from tests.selection import slow
from tests.support.commands import cas, delete, get, put, value, values
from tests.support.memory_state import MemoryState
from tests.support.node_harness import TICK, NodeHarness
from uring.core.keyspace.commands import (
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
from uring.core.keyspace.keys import AUTH
from uring.core.recipes.locks import lock_key
from uring.errors import DiskFull
from uring.raft_node.maintenance import headroom
from uring.raft_node.maintenance.disk_space import CHECK_SECONDS, grows
from uring.raft_node.members import cluster_version
from uring.raft_node.peers.messages import Report
from uring.raft_node.raft.messages import Heartbeat
from uring.raft_node.store import leveldb
from uring.raft_node.store.disk_thread import Job
from uring.raft_node.store.records import DATA, DATA_END
from uring.raft_node.store.state import StateStore
from uring.raft_node.store.value_log import ValueLog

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

    def test_importing_a_ring_counts_as_growth(self) -> None:
        self.assertTrue(grows(Txn((), (Put(b"sring/a", b""),), label=IMPORT), MemoryState()))


class ReserveTests(NodeTestCase):
    """A node whose disk fills up."""

    def setUp(self) -> None:
        self.free = 10 * RESERVE

    def watched(self) -> NodeHarness:
        harness = self.leader(free_bytes=lambda: self.free, disk_reserve=RESERVE)
        self.look(harness)
        return harness

    def look(self, harness: NodeHarness) -> None:
        harness.pass_time(CHECK_SECONDS + 0.1)
        harness.settle()

    def answer(self, harness: NodeHarness, command: Command) -> object:
        answers = harness.submit(command)
        harness.settle()
        (answer,) = answers
        return answer

    def test_growth_is_refused_and_the_rest_goes_on(self) -> None:
        """Below the reserve writes are refused, reads and deletes are not; it clears by itself."""
        harness = self.watched()
        self.assertIsNone(value(self.answer(harness, put("k", "v"))))
        self.free = RESERVE - 1
        self.look(harness)
        refusal = self.answer(harness, put("l", "v"))
        assert isinstance(refusal, DiskFull)
        self.assertIn("deletes still work", str(refusal))
        self.assertEqual(len(harness.node.engine.status()["faults"]), 1)
        reads = harness.query(get("k"))
        harness.settle()
        self.assertEqual(values(reads), ["v"])
        self.assertEqual(value(self.answer(harness, delete("k"))), "v")
        self.free = 2 * RESERVE
        self.look(harness)
        self.assertIsNone(value(self.answer(harness, put("l", "v"))))
        self.assertEqual(harness.node.engine.status()["faults"], [])

    @slow
    def test_quota(self) -> None:
        """Above the quota, puts are refused until enough keys are deleted."""
        harness = self.leader(quota=1 << 20)
        keys = [f"k{number}" for number in range(20)]
        for key in keys:
            self.answer(harness, put(key, "x" * 100_000))
        harness.node.compaction.flush()
        for part in (keys[:5], keys[5:15]):
            for _ in range(3):
                self.look(harness)
            self.assertIsInstance(self.answer(harness, put("l", "v")), DiskFull)
            self.assertIn("--quota-mb (1)", harness.node.engine.status()["faults"][0])
            for key in part:
                self.assertEqual(value(self.answer(harness, delete(key))), "x" * 100_000)
        for _ in range(3):
            self.look(harness)
        self.assertIsNone(value(self.answer(harness, put("l", "v"))))

    def over_quota(self) -> NodeHarness:
        harness = self.leader(quota=1 << 20, free_bytes=lambda: self.free, disk_reserve=RESERVE)
        for number in range(20):
            self.answer(harness, put(f"k{number}", "x" * 100_000))
        harness.node.compaction.flush()
        for _ in range(3):
            self.look(harness)
        return harness

    def test_headroom_admits_work_but_no_new_data(self) -> None:
        harness = self.over_quota()
        lease = self.answer(harness, Grant(60_000)).id
        release = Txn((), (delete("timers/a/run/b"), put("timers/a/timer/b", "{}")))
        admitted = [put(lock_key("l", lease), "", lease), put("timers/a/paused", ""), release]
        admitted += [put("timers/a/counter/0a", "{}"), put("assignments/a/counter/0a", "{}")]
        refused = [
            put("k", "v", lease),
            put(lock_key("l", lease), "x" * 100_000, lease),
            put(lock_key("l", lease), ""),
            put("assignments/a/item/b", "{}"),
            Txn((), (put("timers/a/due/1/b", ""), put("timers/a/timer/b", "{}"))),
            Txn((), (delete("timers/a/run/c"), put("timers/a/timer/b", "{}"))),
            Txn((), release.then, (Txn((), (put("k", "v"),)),)),
        ]
        for command in admitted:
            self.assertNotIsInstance(self.answer(harness, command), DiskFull)
        for command in refused:
            self.assertIsInstance(self.answer(harness, command), DiskFull)

    def test_rate_limits_can_use_the_whole_headroom(self) -> None:
        space = self.watched().node.space
        reservation = put("rate-limits/mails", "{}")
        space.reported(2, True, 0.9)
        self.assertIsNone(space.refusal(reservation, leader=2))
        space.reported(2, True, 1.0)
        self.assertIsInstance(space.refusal(reservation, leader=2), DiskFull)

    def test_small_checkpoints_are_admitted_and_new_ones_stop_first(self) -> None:
        harness = self.watched()
        old, new = put("checkpoints/items/a/b", "2"), put("checkpoints/partitions/a/1/0", "2")
        self.answer(harness, old)
        never = [put("checkpoints/items/a/b", "x" * 1025), put("checkpoints/other", "2")]
        for used, expected in (0.7, []), (0.9, [new]), (1.0, [old, new]):
            harness.node.space.reported(2, True, used)
            refused = [it for it in (old, new, *never) if harness.node.space.refusal(it, leader=2)]
            self.assertEqual(refused, [*expected, *never])

    def test_results_stop_before_locks_do(self) -> None:
        space = self.watched().node.space
        commands = put("timers/a/history/b", ""), put("timers/a/failed/b", ""), Grant(1000)
        for used, expected in (0.0, 1), (0.7, 1), (0.9, 2), (1.0, 3):
            space.reported(2, True, used)
            refused = [each for each in commands if space.refusal(each, leader=2)]
            self.assertEqual(refused, list(commands[:expected]))

    def test_calls_of_on_give_up_are_admitted_like_results(self) -> None:
        space = self.watched().node.space
        names = "timer/b/1", "due/1/b/1", "failed/b/1", "run/b/1", "worker/1"
        commands = [put(f"timers/a/give_up/{name}", "") for name in names]
        for used, expected in (0.7, 0), (0.9, 3), (1.0, 5):
            space.reported(2, True, used)
            refused = [each for each in commands if space.refusal(each, leader=2)]
            self.assertEqual(refused, commands[:expected])

    @slow
    def test_small_locks_are_admitted_beyond_the_headroom(self) -> None:
        self.patch(headroom, "headroom_bytes", lambda quota, journal_bytes: 1)
        harness = self.over_quota()
        lease = self.answer(harness, Grant(60_000)).id
        key = lock_key("l", lease)
        self.assertNotIsInstance(self.answer(harness, put(key, "", lease)), DiskFull)
        self.assertIsInstance(self.answer(harness, put(key, "x" * 2000, lease)), DiskFull)

    def test_reserve_leaves_room_for_a_compaction(self):
        harness = self.leader(free_bytes=lambda: 150_000, disk_reserve=1000)
        for number in range(20):
            self.answer(harness, put(f"k{number}", "x" * 10_000))
        harness.node.compaction.flush()
        harness.settle()
        self.look(harness)
        self.assertIsInstance(self.answer(harness, put("k", "v")), DiskFull)

    def test_node_that_starts_without_space_refuses_its_first_write(self) -> None:
        harness = self.leader(free_bytes=lambda: 0, disk_reserve=RESERVE)
        self.assertIsInstance(self.answer(harness, put("k", "v")), DiskFull)

    @slow
    def test_no_headroom_applies_below_the_reserve(self) -> None:
        harness = self.over_quota()
        self.free = RESERVE - 1
        self.look(harness)
        self.assertIsInstance(self.answer(harness, Grant(1000)), DiskFull)

    @slow
    def test_quota_and_old_values(self) -> None:
        """If only replaced values exceed the quota, the node releases their space by itself."""
        harness = self.leader(quota=1 << 20)
        for _ in range(20):
            self.answer(harness, put("k", "x" * 100_000))
            harness.directory.state.write_all()
        harness.node.compaction.flush()
        for _ in range(4):
            self.look(harness)
        self.assertIsNone(value(self.answer(harness, put("l", "v"))))

    @slow
    def test_space_of_deleted_keys(self) -> None:
        """Below the reserve, LevelDB releases the space of deleted keys at once."""
        harness = self.watched()
        keys = [f"k{number}" for number in range(20)]
        for key in keys:
            self.answer(harness, put(key, "x" * 100_000))
        harness.node.compaction.flush()
        harness.settle()
        database = harness.directory.state.database
        self.assertGreater(database.size(DATA, DATA_END), 2_000_000)
        for key in keys:
            self.answer(harness, delete(key))
        self.free = RESERVE - 1
        for _ in range(3):
            self.look(harness)
        self.assertLess(database.size(DATA, DATA_END), 1_000_000)

    @slow
    def test_space_is_released_again(self) -> None:
        """Tables are merged again only when a considerable amount was deleted."""
        merge, merged = StateStore.merge, []

        def count(state: StateStore) -> Iterator[Job]:
            merged.append(state.applied_index)
            return merge(state)

        self.patch(StateStore, "merge", count)
        harness = self.watched()
        keys = [f"k{number}" for number in range(RESERVE // 10 // 1_000_000 + 1)]
        for key in keys:
            self.answer(harness, put(key, "x" * 1_000_000))
        self.free = 0
        for _ in range(3):
            self.look(harness)
        self.assertEqual(len(merged), 1)
        for key in keys:
            self.answer(harness, delete(key))
        for _ in range(3):
            self.look(harness)
        self.assertEqual(len(merged), 2)

    @slow
    def test_writes_while_space_is_released(self) -> None:
        """If the journal becomes full meanwhile, writes do not wait until all space is released."""
        harness = self.watched()
        harness.directory.state.database.table_bytes = 100_000 // leveldb.MERGED_TABLES
        end_flush, flushes = ValueLog.end_flush, []

        def count(values: ValueLog, deleted: bytes) -> Any:
            flushes.append(harness.directory.state.applied_index)
            return end_flush(values, deleted)

        self.patch(ValueLog, "end_flush", count)
        for number in range(20):
            self.answer(harness, put(f"k{number}", "x" * 100_000))
        self.free = 0
        harness.pass_time(CHECK_SECONDS + 0.1)
        harness.background.run_one()
        answers: list[Any] = [None]
        while answers:  # until a write must wait
            answers = harness.submit(delete("k"))
            harness.clock.advance(0)
            harness.disk.run_all()
        flushes.clear()
        while not answers:
            harness.background.run_one()
            harness.clock.advance(0)
            harness.disk.run_all()
        self.assertLess(len(flushes), 5)
        harness.settle()
        self.assertGreater(len(flushes), 20)

    def test_no_flicker(self) -> None:
        """At the edge of the reserve a node does not change its mind at every look."""
        harness = self.watched()
        self.free = RESERVE - 1
        self.look(harness)
        self.free = RESERVE + 1
        self.look(harness)
        self.assertIsInstance(self.answer(harness, put("k", "v")), DiskFull)

    def test_others_are_told(self) -> None:
        """A node tells the others at once when its disk gets low, and who connects later."""
        harness = self.watched()
        self.free = 0
        self.look(harness)
        harness.pass_time(2 * TICK)
        last = {to: each for to, each in harness.mesh.sent if isinstance(each, Report)}
        self.assertEqual(len(last), 9)
        self.assertTrue(all(b"space" in each.body for each in last.values()))
        harness.mesh.sent.clear()
        harness.node.peers.on_up(3)
        harness.pass_time(2 * TICK)
        self.assertIn(3, {to for to, each in harness.mesh.sent if isinstance(each, Report)})

    def test_leader_without_space(self) -> None:
        """A follower refuses what its leader's disk cannot take, until that says otherwise."""
        self.patch(cluster_version, "FLOOR", 1)  # the follower has applied no version yet
        harness = self.harness(bootstrap=False)
        harness.node.admission.clusters[2] = b"c" * 16
        harness.node.peers.receive(2, [Heartbeat(to=1, from_=2, term=1)])
        harness.settle()
        self.assertEqual(harness.node.engine.status()["leader"], 2)

        def report(node_id: int, is_low: bool) -> None:
            health = structs.replace(
                harness.node.health.own(), fault_codes=("space",) if is_low else ()
            )
            body = msgpack.encode(health)
            message = Report(to=1, from_=node_id, stamp=1, echo=0, held=0, body=body)
            harness.node.peers.receive(node_id, [message])

        for is_low in (True, False, True):
            report(2, is_low)
            answers = harness.submit(put("k", "v"))
            self.assertEqual([type(each) for each in answers], [DiskFull] if is_low else [])
        self.assertIn("node 2", str(answers[0]))
        report(3, True)
        report(2, False)
        self.assertEqual(harness.submit(put("k", "v")), [])
