"""Partitions of workers that end without a word or cannot reach a node, and work that fails."""

from functools import partial
from itertools import pairwise
from typing import Any
from unittest.mock import patch

from twisted.internet.defer import CancelledError, Deferred
from twisted.logger import LogLevel, capturedLogs, formatEvent

from tests.client.partitions.base import TTL, PartitionsTestCase
from tests.selection import slow
from uring.client import Partition, TxnResult
from uring.client.calls.keys import KeyCalls
from uring.client.partitions.partitions import HURRY_SECONDS
from uring.client.workers.restarts import PAUSE_SECONDS_MAX
from uring.core.recipes.transactions import delete_op
from uring.errors import OutcomeUnknown


class LossTests(PartitionsTestCase):
    """Workers that end without a word, and clusters that cannot be reached."""

    def test_killed(self) -> None:
        """When the lease of a worker ends, others get its partitions at once."""
        self.begin("a")
        self.begin("b")
        self.kill("a")
        self.pass_time(TTL - 0.5)
        self.assertEqual(self.loads(), {"b": 4})
        self.pass_time(0.8)
        self.assertEqual(self.loads(), {"b": 8})

    def test_all_killed(self) -> None:
        """Partitions wait for the next workers, which share them."""
        self.begin("a")
        self.kill("a")
        self.pass_time(2 * TTL)
        self.begin("b", settle=0.2)
        self.begin("c")
        self.assertEqual(self.loads(), {"b": 4, "c": 4})
        self.assertEqual(len(self.began), 16)

    def test_new_leader(self) -> None:
        """The keeper of a new leader moves nothing, and notices who ended in the meantime."""
        for worker in "abc":
            self.begin(worker, count=9)
        self.began.clear()
        self.keeper.stop()
        self.kill("a")
        self.pass_time(2 * TTL)
        self.assertEqual(self.loads(), {"b": 3, "c": 3})
        self.keeper.start()
        self.pass_time(0.3)
        self.assertEqual(sorted(self.loads().values()), [4, 5])
        self.assertEqual(len(self.began), 3)

    def test_cut_off(self) -> None:
        """Without nodes, a worker stops before its lease can end, and joins again later."""
        self.begin("a")
        self.cluster.leave()
        self.pass_time(0.85 * TTL - 1.0)
        self.assertEqual(self.loads(), {"a": 8})
        self.pass_time(1.2)
        self.assertEqual(self.loads(), {})
        self.cluster.away = False
        self.pass_time(2 * TTL)
        self.assertEqual(self.loads(), {"a": 8})

    @slow
    def test_no_majority(self) -> None:
        """Workers that join again do not wait for their old leases, which a new leader renews."""
        self.begin("a", worker="one")
        self.begin("b", worker="two")
        before = self.owners()
        self.patch(self.cluster.lessor, "step", 0.0)  # no lease ends
        self.cluster.leave()
        self.pass_time(2 * TTL)
        self.cluster.away = False
        self.pass_time(2.0)
        self.assertEqual((self.owners(), len(self.began)), (before, 20))

    def test_stop_without_nodes(self) -> None:
        """Without nodes, a worker with a name stops its work at once."""
        self.begin("a", worker="one")
        self.cluster.leave()
        self.running["a"][0].stop()
        self.assertEqual(self.loads(), {})

    def test_cancelled_twice(self) -> None:
        """A worker also stops its work if it is cancelled while it leaves."""
        self.begin("a")
        self.cluster.leave()
        _, running = self.running["a"]
        running.cancel()
        self.assertEqual(self.loads(), {"a": 8})
        running.cancel()
        self.assertEqual(self.loads(), {})
        self.pass_time(HURRY_SECONDS + 0.1)
        self.failureResultOf(running, CancelledError)

    def test_cannot_join(self) -> None:
        """A worker whose request to join got no answer gets no partitions."""
        txn = KeyCalls.txn

        async def unanswered(*arguments: Any, **options: Any) -> TxnResult:
            result = await txn(*arguments, **options)
            if "workers/" in str(options.get("then")):
                raise OutcomeUnknown("no answer")
            return result

        with patch.object(KeyCalls, "txn", unanswered):
            self.failureResultOf(self.start(self.jobs().__aenter__()), OutcomeUnknown)
        self.begin("b")
        self.assertEqual(self.loads(), {"b": 8})

    @slow
    def test_keep_on(self) -> None:
        """With ``keep_on``, work continues until a node says that the lease has ended."""
        self.begin("a", keep_on=True)
        self.cluster.leave()
        self.pass_time(3 * TTL)
        self.assertEqual(self.loads(), {"a": 8})
        self.assertTrue(self.working[0][1].is_held)
        self.cluster.away = False
        self.pass_time(3 * TTL)
        self.assertEqual((self.loads(), len(self.began)), ({"a": 8}, 16))

    def test_keep_on_after_the_end(self) -> None:
        """A worker that has left does not renew its lease any more."""
        self.begin("a", keep_on=True)
        self.cluster.leave()
        self.pass_time(TTL)
        renewals: list[int] = []

        async def keep_alive(client: KeyCalls, lease: int) -> None:
            renewals.append(lease)

        self.patch(KeyCalls, "keep_alive", keep_alive)
        self.kill("a")
        self.cluster.away = False
        self.pass_time(3 * TTL)
        self.assertEqual(renewals, [])

    def test_lost_before_it_began(self) -> None:
        """A worker loses a partition that it got again while its former work is still ending."""
        self.begin("a")
        ending: Deferred[None] = Deferred()

        async def clean_up(part: Partition) -> None:
            if part.number == 0:
                await ending

        self.patch(self, "clean_up", clean_up)
        self.keeper.stop()
        self.start(self.cluster.client().txn(then=[delete_op(self.working[0][1].key)]))
        self.pass_time(0.1)
        self.keeper.start()
        self.pass_time(1.0)
        self.cluster.leave()
        self.pass_time(2 * TTL)
        self.cluster.away = False
        ending.callback(None)
        self.pass_time(2 * TTL)
        self.assertEqual(self.loads(), {"a": 8})

    def test_stuck_after_the_lease(self) -> None:
        """A warning names the work that keeps a worker from joining again."""
        self.begin("a")
        ending = self.end_slowly(5)
        self.cluster.leave()
        with capturedLogs() as logs:
            self.pass_time(3 * TTL)
            self.cluster.away = False
            ending.callback(None)
            self.pass_time(3 * TTL)
        warnings = [formatEvent(each) for each in logs if each["log_level"] == LogLevel.warn]
        self.assertEqual(len(warnings), 2)
        self.assertIn("is being stopped: the lease was not renewed", warnings[0])
        self.assertIn("when its work on these partitions has stopped: 5", warnings[1])
        self.assertEqual(self.loads(), {"a": 8})

    def test_paused(self) -> None:
        """After a pause, ``is_held`` is false at once, before anything else happens."""
        self.begin("a", count=1)
        _, part = self.working[0]
        self.clock.rightNow += TTL
        self.assertFalse(part.is_held)


class FailureTests(PartitionsTestCase):
    """Work that ends or fails."""

    def test_again(self) -> None:
        """Work that returns or fails is started again after a pause."""
        calls: list[float] = []

        async def work(part: Partition) -> None:
            calls.append(self.clock.seconds())
            if len(calls) > 2:
                raise KeyError

        self.start(self.jobs(1).run(work))
        self.pass_time(20.0)
        pauses = [after - before for before, after in pairwise(calls)]
        self.assertEqual([round(pause) for pause in pauses], [1, 1, 2, 4, 8])
        self.assertEqual(len(self.flushLoggedErrors(KeyError)), len(calls) - 2)

    @slow
    def test_failures_before_a_long_run_neither_delay_nor_move_the_work(self) -> None:
        parts: list[Partition] = []
        pauses: list[int] = []
        failed_at = 0.0

        async def work(part: Partition) -> None:
            nonlocal failed_at
            parts.append(part)
            pauses.append(round(self.clock.seconds() - failed_at))
            if len(parts) > 4:
                await part.wait_lost(PAUSE_SECONDS_MAX + 1)
            failed_at = self.clock.seconds()
            raise KeyError

        self.start(self.jobs(1).run(work))
        self.pass_time(66.0)
        self.assertEqual((pauses[1:], len(set(parts))), ([2, 4, 8, 16, 2], 1))
        self.flushLoggedErrors(KeyError)

    @slow
    def test_offered_once(self) -> None:
        """After five failures, one other worker gets the partition, and it stays there."""
        owners: list[str] = []

        async def fail(worker: str, part: Partition) -> None:
            if part.number:
                await Deferred()
            owners.append(worker)
            raise KeyError

        for worker in "abc":
            self.start(self.jobs(3).run(partial(fail, worker)))
        self.pass_time(300.0)
        first, *others = dict.fromkeys(owners)
        self.assertEqual((owners.count(first), len(others)), (5, 1))
        self.assertGreater(owners.count(others[0]), 5)
        self.flushLoggedErrors(KeyError)

    @slow
    def test_broken_worker(self) -> None:
        """Others get all partitions of a worker on which all work fails, and keep their own."""

        async def fail(part: Partition) -> None:
            raise KeyError

        self.start(self.jobs(30).run(fail))
        self.begin("b", settle=0.1, count=30)
        self.begin("c", count=30)
        self.assertEqual(self.loads(), {"b": 10, "c": 10})
        self.pass_time(120.0)
        self.assertEqual(self.loads(), {"b": 15, "c": 15})
        self.assertEqual(len(self.began), 30)
        self.begin("d", count=30)
        self.assertEqual(len(self.working), 30)
        self.assertGreater(self.loads()["d"], 5)
        self.flushLoggedErrors(KeyError)

    @slow
    def test_temporary_failure(self) -> None:
        """A worker on which all work has failed gets its share again after ten minutes."""
        is_broken = True

        async def work(part: Partition) -> None:
            if is_broken:
                raise KeyError
            await self.work("a", part)

        self.start(self.jobs(30).run(work))
        self.begin("b", settle=0.1, count=30)
        self.begin("c", count=30)
        self.pass_time(60.0)
        is_broken = False
        self.pass_time(500.0)
        self.assertEqual(self.loads(), {"b": 15, "c": 15})
        self.pass_time(150.0)
        self.assertEqual(self.loads(), {"a": 10, "b": 10, "c": 10})
        self.flushLoggedErrors(KeyError)
