"""Partitions: shared by all workers, each with one owner at a time, and never without one."""

from functools import partial
from typing import Any

from twisted.internet.defer import Deferred, succeed
from twisted.internet.task import deferLater

from tests.client.partitions.base import TTL, PartitionsTestCase
from tests.selection import slow
from uring.client import LockLost, Partition, TxnResult
from uring.client.calls.keys import KeyCalls
from uring.core.partitions.keeper import SETTLE_SECONDS
from uring.errors import BadRequest, NotFound


class SharingTests(PartitionsTestCase):
    """Workers that join and leave."""

    def test_one_worker(self) -> None:
        """The first worker gets all partitions."""
        self.begin("a")
        self.assertEqual(self.owners(), {"a": list(range(8))})

    def test_stored_twice(self) -> None:
        """A worker also gets what it was assigned before its first request was repeated."""
        txn = KeyCalls.txn

        async def repeated(*arguments: Any, **options: Any) -> TxnResult:
            if "workers/" in str(options.get("then")):  # the first answer is lost
                await txn(*arguments, **options)
                await deferLater(self.clock, 2 * SETTLE_SECONDS)
            return await txn(*arguments, **options)

        self.patch(KeyCalls, "txn", repeated)
        self.begin("a", settle=4 * SETTLE_SECONDS)
        self.assertEqual(self.owners(), {"a": list(range(8))})

    def test_start_together(self) -> None:
        """Workers that start at the same time get their shares at once, and nothing moves."""
        for worker in "abcd":
            self.begin(worker, settle=0.4)
        self.pass_time(1.0)
        self.assertEqual(self.loads(), dict.fromkeys("abcd", 2))
        self.assertEqual(len(self.began), 8)

    @slow
    def test_never_settled(self) -> None:
        """The first workers do not wait for ever while others join."""
        for number in range(15):
            self.begin(str(number), settle=0.4)
        self.assertEqual(len(self.working), 8)

    def test_join(self) -> None:
        """A new worker gets its share; work on the other partitions is not interrupted."""
        self.begin("a")
        self.begin("b")
        self.assertEqual(self.loads(), {"a": 4, "b": 4})
        self.assertEqual(len(self.began), 12)

    @slow
    def test_many(self) -> None:
        """A worker releases many partitions in few transactions."""
        self.begin("a", count=400)
        self.cluster.asked.clear()
        self.begin("b")
        self.assertEqual(self.loads(), {"a": 200, "b": 200})
        self.assertLess(self.cluster.asked.count("Txn"), 10)

    def test_more_workers_than_partitions(self) -> None:
        """Some workers stand by, and take over when another one ends."""
        for worker in "abc":
            self.begin(worker, settle=0.1, count=2)
        self.pass_time(1.0)
        self.assertEqual(self.loads(), {"a": 1, "b": 1})
        self.stop("a")
        self.assertEqual(self.loads(), {"b": 1, "c": 1})

    def test_stop(self) -> None:
        """A worker without a name hands over its partitions when it stops."""
        self.begin("a")
        self.begin("b")
        self.stop("a")
        self.assertEqual(self.loads(), {"b": 8})
        self.assertEqual(len(self.began), 16)

    def test_discarded(self) -> None:
        """A worker hands over its partitions if its coroutine is discarded."""
        running = self.jobs().run(partial(self.work, "a"))
        self.start(running)
        self.pass_time(SETTLE_SECONDS + 0.2)
        self.assertEqual(self.loads(), {"a": 8})
        running.close()
        self.begin("b")
        self.assertEqual(self.loads(), {"b": 8})

    def test_weight(self) -> None:
        """A worker gets partitions in proportion to its weight."""
        self.begin("a", settle=0.1)
        self.begin("b", weight=3)
        self.assertEqual(self.loads(), {"a": 2, "b": 6})

    def test_tokens(self) -> None:
        """Each owner has a greater fencing token than those before."""
        self.begin("a", count=1)
        _, before = self.working[0]
        self.stop("a")
        self.begin("b", count=1)
        _, present = self.working[0]
        self.assertGreater(present.token, before.token)
        self.done(present.put("result", "b"))
        self.failureResultOf(self.start(before.put("result", "a")), LockLost)
        self.assertEqual(self.done(self.client.get("result")), "b")

    def test_slow_end(self) -> None:
        """A partition moves only after its work has ended."""
        ending: dict[int, Deferred[None]] = {}

        async def clean_up(part: Partition) -> None:
            await ending.setdefault(part.number, Deferred())

        self.begin("a")
        self.patch(self, "clean_up", clean_up)
        self.begin("b")
        self.assertEqual((self.loads(), len(ending)), ({"a": 8}, 4))
        first, *others = ending.values()
        first.callback(None)
        self.pass_time(0.1)
        self.assertEqual(self.loads(), {"a": 7, "b": 1})
        for each in others:
            each.callback(None)
        self.pass_time(0.1)
        self.assertEqual(self.loads(), {"a": 4, "b": 4})
        ending = {part: succeed(None) for part in range(8)}


class NameTests(PartitionsTestCase):
    """Workers with names."""

    def test_restart(self) -> None:
        """Partitions wait for a worker that has stopped, and no other partition moves."""
        self.begin("a", worker="one")
        self.begin("b", worker="two")
        before = self.owners()
        self.stop("a")
        self.pass_time(5.0)
        self.assertEqual(self.owners(), {"b": before["b"]})
        self.began.clear()
        self.begin("a", settle=0.1, worker="one")
        self.assertEqual(self.owners(), before)
        self.assertEqual(len(self.began), 4)

    def test_grace_is_over(self) -> None:
        """Others get the partitions of a worker that does not return in time."""
        self.begin("a", worker="one", grace=5.0)
        self.begin("b", worker="two")
        self.stop("a")
        self.pass_time(5.5)
        self.assertEqual(self.loads(), {"b": 8})

    def test_slow_end(self) -> None:
        """Partitions do not wait longer because the work on another one has not ended."""
        self.begin("a", worker="one", grace=5.0)
        self.begin("b", worker="two")
        slow, *_ = self.owners()["a"]
        ending = self.end_slowly(slow)
        jobs, running = self.running["a"]
        jobs.stop()
        self.pass_time(4.5)
        self.assertEqual(self.loads(), {"a": 1, "b": 4})
        self.pass_time(1.0)
        self.assertEqual(self.loads(), {"a": 1, "b": 7})
        ending.callback(None)
        self.pass_time(0.2)
        self.assertEqual(self.loads(), {"b": 8})
        self.successResultOf(running)

    def test_killed_while_it_stops(self) -> None:
        """Partitions also wait for a worker that was killed because it stopped slowly."""
        self.begin("a", worker="one")
        self.begin("b", worker="two")
        before = self.owners()
        slow, *_ = before["a"]
        ending = self.end_slowly(slow)
        self.running["a"][0].stop()
        self.pass_time(1.0)
        self.kill("a")
        self.pass_time(TTL + 0.3)
        self.assertEqual(self.owners(), {"b": before["b"]})
        self.begin("c", settle=0.1, worker="one")
        self.assertEqual(self.owners(), {"b": before["b"], "c": before["a"]})
        ending.callback(None)

    def test_crash(self) -> None:
        """After a crash, partitions do not wait."""
        self.begin("a", worker="one")
        self.begin("b", worker="two")
        self.kill("a")
        self.pass_time(TTL + 0.3)
        self.assertEqual(self.loads(), {"b": 8})

    def test_same_name(self) -> None:
        """A newer worker with the same name replaces the older one, and nothing else moves."""
        self.begin("a", worker="one")
        self.begin("b", worker="two")
        before = self.owners()
        self.began.clear()
        self.begin("c", settle=0.1, worker="one")
        self.assertEqual(self.owners(), {"c": before["a"], "b": before["b"]})
        self.stop("a")
        self.assertEqual(self.owners(), {"c": before["a"], "b": before["b"]})
        self.assertEqual(len(self.began), 4)


class CountTests(PartitionsTestCase):
    """The number of partitions."""

    def test_first_decides(self) -> None:
        """The stored number is valid for workers that specify one from before a resize."""
        self.begin("a", count=8)
        self.begin("b", count=4)
        jobs, _ = self.running["b"]
        self.assertEqual((jobs.count, self.working[0][1].count), (8, 8))
        self.assertEqual(self.loads(), {"a": 4, "b": 4})

    def test_missing(self) -> None:
        """Only a worker that specifies the number can create partitions."""
        error = self.failureResultOf(self.start(self.jobs(None).__aenter__()), NotFound)
        self.assertIn("count=", str(error.value))
        for count in (0, 1 << 20):
            self.assertRaises(ValueError, self.jobs, count)

    def test_invalid_options(self) -> None:
        """Values that the keeper would not understand are refused at once."""
        for name in ("weight", "zone", "value"):
            self.assertRaises(TypeError, self.jobs, **{name: 1.5})
        self.assertRaises(ValueError, self.jobs, weight=0)
        self.assertRaises(ValueError, self.jobs, zone="x" * 4097)
        self.assertRaises(ValueError, self.jobs, value="x" * 4097)
        self.assertRaises(ValueError, self.cluster.client().partitions, "a/b")

    def test_resize(self) -> None:
        """Each partition is divided, and the parts stay with its owner."""
        self.begin("a")
        self.begin("b")
        before = self.owners()
        self.done(self.jobs(None).resize(16))
        self.pass_time(0.3)
        found = {worker: parts + [part + 8 for part in parts] for worker, parts in before.items()}
        self.assertEqual(self.owners(), found)
        self.assertEqual({part.count for _, part in self.working.values()}, {16})

    def test_not_a_multiple(self) -> None:
        self.begin("a")
        for count in (12, 4, 0, 8 << 12):
            self.failureResultOf(self.start(self.jobs(None).resize(count)), BadRequest)


class IterationTests(PartitionsTestCase):
    """Programs that start the work themselves."""

    def test_by_hand(self) -> None:
        """The iteration yields each partition when it becomes this worker's."""
        found: list[int] = []

        async def by_hand() -> None:
            async with self.jobs(4) as mine:
                async for part in mine:
                    found.append(part.number)
                    if len(found) == 4:
                        held.extend(mine.now)
                        break

        held: list[Partition] = []
        running = self.start(by_hand())
        self.pass_time(1.0)
        self.successResultOf(running)
        self.assertEqual((sorted(found), len(held)), ([0, 1, 2, 3], 4))
        self.assertEqual([part.is_held for part in held], [False] * 4)
        self.failureResultOf(self.start(held[0].run(self.never())), LockLost)

    async def never(self) -> None:
        self.fail("a lost partition has no work")
