"""Guarded writes and work are refused exactly when the fencing token is no longer valid."""

from twisted.internet.defer import CancelledError, Deferred

from tests.client.partitions.base import TTL, PartitionsTestCase
from uring.client import LockLost, compare, put_op
from uring.client.leases.fencing import FencedKey
from uring.client.locks.lock import Lock
from uring.core.keyspace.commands import Compact
from uring.core.partitions.model import stored
from uring.errors import BadRequest, OtherCluster


class HoldersTestCase(PartitionsTestCase):
    def setUp(self):
        super().setUp()
        self.admin = self.cluster.client()
        self.holders = []
        self.finished = Deferred()

    def tearDown(self):
        self.finished.callback(None)
        self.start(self.client.close())
        super().tearDown()

    async def hold(self, holder):
        self.holders.append(holder)
        await Deferred()

    async def linger(self, holder):
        """Keep the holder's key in the cluster, although the work was told to stop."""
        try:
            await self.hold(holder)
        finally:
            await self.finished

    def holder_of(self, recipe, work):
        recipe.start(work)
        self.pass_time(1.5)
        return self.holders[-1]

    def assert_cannot_write(self, holder):
        self.failureResultOf(self.start(holder.put("result", "stale")), LockLost)
        self.assertEqual(self.keys("result"), [])


class GuardedWriteTests(HoldersTestCase):
    def test_released_lock_cannot_write(self):
        lock = self.held()
        self.done(lock.release())
        self.assert_cannot_write(lock)

    def test_holder_that_has_not_noticed_its_loss_cannot_write_and_learns_of_it(self):
        lock = self.held()
        self.cluster.leave()
        self.cluster.away = False
        self.done(self.admin.revoke(lock.lease))
        self.assertTrue(lock.is_held)
        self.assert_cannot_write(lock)
        self.assertFalse(lock.is_held)

    def test_unmet_condition_writes_nothing_and_keeps_the_lock(self):
        lock = self.held()
        done = self.done(lock.txn([compare("result", "value", "x")], [put_op("result", "y")]))
        self.assertEqual((done.succeeded, lock.is_held), (False, True))
        self.assertEqual(self.keys("result"), [])

    def test_condition_outside_a_list_is_refused_before_it_is_sent(self):
        lock = self.held()
        self.cluster.asked.clear()
        failure = self.failureResultOf(self.start(lock.txn(compare("a", "value", "x"))), BadRequest)
        self.assertIn("list", failure.getErrorMessage())
        self.assertEqual(self.cluster.asked, [])


class GuardedWorkTests(HoldersTestCase):
    def setUp(self):
        super().setUp()
        self.holder = self.held()
        self.calls = []
        self.threads = []
        self.patch(Lock, "_start_thread", lambda lock, work: self.threads.append(work))

    def lose(self):
        self.done(self.admin.revoke(self.holder.lease))

    def call(self):
        self.calls.append(None)

    async def work(self):
        self.call()
        await Deferred()

    def run_thread(self):
        self.threads.pop()()
        self.pass_time(0.1)

    def test_negative_timeout_is_refused(self):
        self.failureResultOf(self.start(self.holder.wait_lost(-1)), ValueError)

    def test_function_instead_of_a_coroutine_is_refused_with_advice(self):
        failure = self.failureResultOf(self.start(self.holder.run(self.work)), TypeError)
        self.assertIn("run(work())", failure.getErrorMessage())

    def test_loss_cancels_the_work_and_raises(self):
        running = self.start(self.holder.run(self.work()))
        self.lose()
        self.failureResultOf(running, LockLost)

    def test_cancellation_without_a_loss_is_passed_on(self):
        running = self.start(self.holder.run(self.work()))
        running.cancel()
        self.failureResultOf(running, CancelledError)

    def test_cancellation_of_the_caller_is_not_replaced_by_a_loss(self):
        async def flush_slowly():
            try:
                await self.work()
            finally:
                await self.holder._runtime.sleep(1)

        running = self.start(self.holder.run(flush_slowly()))
        self.lose()
        running.cancel()
        self.failureResultOf(running, CancelledError)

    def test_work_does_not_begin_after_a_loss(self):
        self.lose()
        self.failureResultOf(self.start(self.holder.run(self.work())), LockLost)
        self.assertEqual(self.calls, [])

    def test_result_is_withheld_if_the_lease_ran_out_while_the_loop_was_blocked(self):
        async def block():
            self.clock.rightNow += TTL

        self.failureResultOf(Deferred.fromCoroutine(self.holder.run(block())), LockLost)

    def test_late_waiter_learns_the_first_reason_of_the_loss(self):
        self.lose()
        first = self.done(self.loss())
        FencedKey._lose(self.holder, "another reason")
        self.assertIs(self.done(self.loss()), first)

    async def loss(self):
        return await self.holder.when_lost()

    def test_coroutine_function_is_refused_for_a_thread(self):
        self.failureResultOf(self.start(self.holder.to_thread(self.work)), TypeError)

    def test_released_lock_starts_no_thread(self):
        self.done(self.holder.release())
        self.failureResultOf(self.start(self.holder.to_thread(self.call)), LockLost)
        self.assertEqual(self.threads, [])

    def test_lost_lock_refuses_a_thread_with_the_reason(self):
        self.lose()
        failure = self.failureResultOf(self.start(self.holder.to_thread(self.call)), LockLost)
        self.assertIn("is lost: ", failure.getErrorMessage())

    def test_thread_that_starts_after_the_release_skips_the_call(self):
        running = self.start(self.holder.to_thread(self.call))
        self.done(self.holder.release())
        self.run_thread()
        self.failureResultOf(running, LockLost)
        self.assertEqual((self.calls, self.threads), ([], []))


class ReplacedClusterTests(HoldersTestCase):
    """The keys stay, as if the new cluster had given the same tokens to other processes."""

    def replace_cluster(self):
        self.client._context.transport.cluster._replace("node", OtherCluster("another ID"))

    def check_last_write_after_a_replacement(self, recipe):
        self.replace_cluster()
        holder = self.holder_of(recipe, self.linger)
        recipe.stop()
        self.pass_time(0.5)
        self.assertFalse(holder.is_held)
        self.done(holder.put("result", "last"))

    def check_previous_token_is_refused(self, holder):
        self.replace_cluster()
        self.assert_cannot_write(holder)

    def test_partition_of_the_new_cluster_stores_its_last_checkpoint(self):
        self.check_last_write_after_a_replacement(self.client.partitions("jobs", 1))

    def test_item_of_the_new_cluster_stores_its_last_checkpoint(self):
        self.done(self.admin.assignments("bots").add("a"))
        self.check_last_write_after_a_replacement(self.client.assignments("bots", 1))

    def test_leader_of_the_new_cluster_stores_its_last_checkpoint(self):
        self.check_last_write_after_a_replacement(self.client.election("boss"))

    def test_lock_of_the_previous_cluster_cannot_write(self):
        self.check_previous_token_is_refused(self.held())

    def test_partition_of_the_previous_cluster_cannot_write(self):
        jobs = self.client.partitions("jobs", 1)
        self.check_previous_token_is_refused(self.holder_of(jobs, self.linger))

    def test_item_of_the_previous_cluster_cannot_write(self):
        self.done(self.admin.assignments("bots").add("a"))
        bots = self.client.assignments("bots", 1)
        self.check_previous_token_is_refused(self.holder_of(bots, self.linger))

    def test_run_of_the_previous_cluster_cannot_write(self):
        self.done(self.admin.timers("set").set("a", after=0))
        self.check_previous_token_is_refused(self.holder_of(self.client.timers("set"), self.linger))


class RestoredKeysTests(HoldersTestCase):
    """As in a restored etcd, old keys return, although the revision rises and leases survive."""

    def back_up(self, prefix):
        values = self.cluster.engine.state._values
        return {key: value for key, value in values.items() if key.startswith(stored(prefix))}

    def restore(self, records, wait=2 * TTL):
        self.cluster.leave()
        self.cluster.away = False
        self.cluster.engine.state.put_all(records)
        for _ in range(3):
            self.cluster._carry_out("Txn", {"then": [put_op("filler", "")]})
        self.cluster.engine.submit([Compact(self.cluster.engine.position().revision)], list)
        self.pass_time(wait)

    def assert_tokens_rise(self, count):
        tokens = [each.token for each in self.holders]
        self.assertEqual((len(tokens), tokens), (count, sorted(set(tokens))))
        self.assertTrue(self.holders[-1].is_held)

    def test_partition_that_had_moved_and_returned_gets_a_higher_token(self):
        part = self.holder_of(self.client.partitions("jobs", 1, ttl=TTL), self.hold)
        records = self.back_up(part.key)
        part.stop(None)
        self.pass_time(1)
        self.restore(records)
        self.assert_tokens_rise(3)

    def test_restored_partition_waits_for_the_lease_because_a_forgotten_owner_may_run(self):
        part = self.holder_of(self.client.partitions("jobs", 1, ttl=TTL), self.hold)
        records = self.back_up(part.key)
        part.stop(None)
        self.pass_time(1)
        self.restore(records, wait=TTL / 2)
        self.assertEqual([each.is_held for each in self.holders], [False, False])

    def test_partition_that_had_moved_away_gets_a_higher_token(self):
        part = self.holder_of(self.client.partitions("jobs", 1, ttl=TTL, worker="one"), self.hold)
        records = self.back_up(part.key)
        successor = self.admin.partitions("jobs", 1, worker="one", grace=0)
        self.holder_of(successor, self.hold)
        self.keeper.stop()
        successor.stop()
        self.pass_time(1)
        self.restore(records)
        self.keeper.start()
        self.pass_time(2)
        self.assert_tokens_rise(3)

    def test_item_that_had_changed_gets_a_higher_token(self):
        bots = self.admin.assignments("bots")
        self.done(bots.add("a", "first"))
        item = self.holder_of(self.client.assignments("bots", 1), self.hold)
        records = self.back_up(item.key)
        self.done(bots.add("a", "second"))
        self.pass_time(1)
        self.restore(records)
        self.assert_tokens_rise(3)

    def test_compaction_alone_interrupts_no_work(self):
        self.done(self.admin.assignments("bots").add("a"))
        self.holder_of(self.client.assignments("bots", 1), self.hold)
        self.restore({})
        self.assert_tokens_rise(1)
