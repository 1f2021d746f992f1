"""Locks: one holder at a time, in order, with fencing tokens, despite lost messages."""

from typing import Any

from twisted.internet.defer import CancelledError, Deferred

from tests.client.base import TTL, MemoryClusterTestCase
from tests.selection import slow
from tests.support.memory_cluster import TICK
from uring.client import Client, Lock, LockLost, LockTimeout, compare, put_op
from uring.client.configuration import TIMEOUT_SECONDS
from uring.client.leases.renewal import RELEASE_SECONDS, HeldLease
from uring.errors import BadRequest, Unavailable


class LockTests(MemoryClusterTestCase):
    """Acquiring and releasing."""

    def test_held(self) -> None:
        """A lock is a key under its name, and its token the revision of that key."""

        async def work() -> None:
            async with self.lock("jobs", TTL, value="me") as lock:
                item = await self.client.get(lock.key, detail=True)
                assert item is not None
                self.assertEqual((item.value, item.created, item.lease), ("me", lock.token, 1))
                self.assertTrue(lock.is_held)
                self.assertEqual(self.keys(), [f"jobs/{1:016x}"])
            self.assertFalse(lock.is_held)

        self.done(work())
        self.assertEqual(self.keys(), [])
        self.assertEqual(self.cluster.lessor.measured, 0)

    def test_discarded(self) -> None:
        """A lock is released if the coroutine that holds it is discarded."""

        async def work() -> None:
            async with self.lock():
                await Deferred()

        working = work()
        self.start(working)
        self.assertEqual(len(self.keys()), 1)
        working.close()
        self.clock.advance(0)
        self.assertEqual(self.keys(), [])

    def test_renewed(self) -> None:
        """A lock is held far beyond its TTL, as long as its holder lives."""
        lock = self.held()
        self.pass_time(10 * TTL)
        self.assertTrue(lock.is_held)
        self.assertEqual(len(self.keys()), 1)

    def test_lease_ends_first(self) -> None:
        """If the lease ends before the key exists, the lock is acquired with another lease."""
        begin = HeldLease.begin

        async def begin_and_end(lease: HeldLease) -> None:
            self.patch(HeldLease, "begin", begin)
            await begin(lease)
            await self.client.revoke(lease.id)

        self.patch(HeldLease, "begin", begin_and_end)
        self.assertTrue(self.held().is_held)
        self.assertEqual(self.keys(), [f"jobs/{2:016x}"])

    def test_order(self) -> None:
        """Locks are acquired in the order of requests, with increasing tokens."""
        locks = [self.lock("jobs", TTL) for _ in range(4)]
        taking = [self.start(lock.acquire()) for lock in locks]
        tokens = []
        for lock, taken in zip(locks, taking, strict=True):
            tokens.append(self.successResultOf(taken))
            self.assertEqual([each.is_held for each in locks].count(True), 1)
            self.done(lock.release())
        self.assertEqual(tokens, sorted(set(tokens)))

    def test_no_herd(self) -> None:
        """When a holder leaves, only the next process reads the queue."""
        first = self.held()
        waiting = [self.lock("jobs", TTL) for _ in range(5)]
        taking = [self.start(lock.acquire()) for lock in waiting]
        del self.cluster.asked[:]
        self.done(first.release())
        self.assertEqual(self.cluster.asked, ["Revoke", "List"])
        self.successResultOf(taking[0])
        self.assertNoResult(taking[1])

    def test_one_in_the_middle_leaves(self) -> None:
        """When a waiting process leaves, the next one waits for the process before it."""
        first = self.held()
        second, third = (self.lock("jobs", TTL) for _ in range(2))
        leaving, staying = self.start(second.acquire()), self.start(third.acquire())
        leaving.cancel()
        self.failureResultOf(leaving, CancelledError)
        self.assertEqual(len(self.keys()), 2)
        self.assertNoResult(staying)
        self.done(first.release())
        self.assertEqual(self.successResultOf(staying), third.token)

    def test_closed_client(self) -> None:
        """Closing a client ends its watches; its locks are free when their leases have ended."""
        lost: Any = self.held().when_lost()
        other = self.cluster.client().lock("jobs", TTL)
        waiting = self.start(other.acquire())
        reading = self.start(self.client.watch().__aiter__().__anext__())
        self.done(self.client.close())
        self.assertIsInstance(self.successResultOf(lost), LockLost)
        self.failureResultOf(reading, StopAsyncIteration)
        self.pass_time(TTL - 0.2)
        self.assertNoResult(waiting)
        self.pass_time(0.4)
        self.successResultOf(waiting)
        self.done(other.release())
        self.cluster.asked.clear()
        self.pass_time(2 * TTL)
        self.assertEqual(self.cluster.asked, [])

    def test_released_after_close(self) -> None:
        """The holder can release a lock although the client is closed."""
        lock = self.held()
        self.done(self.client.close())
        self.assertEqual(len(self.keys()), 1)
        self.done(lock.release())
        self.assertEqual(self.keys(), [])

    def test_closed_while_waiting(self) -> None:
        """A client that is closed does not wait for locks any more."""
        other = self.cluster.client().lock("jobs", TTL)
        self.done(other.acquire())
        waiting = self.start(self.lock().acquire())
        self.done(self.client.close())
        self.failureResultOf(waiting, CancelledError)
        self.assertEqual(self.keys(), [other.key])
        self.done(other.release())

    def test_others_keys(self) -> None:
        """Keys of other locks, and other keys below the name, do not hold the lock."""
        self.held("jobs/b")
        for key in ("jobs/x", "jobs/0123", "jobs/00000000000000zz", "jobs/2026122600000017"):
            self.done(self.client.txn(then=[put_op(key, "1")]))
        self.assertTrue(self.held("jobs").is_held)

    def test_data_beside_a_semaphore(self) -> None:
        self.done(self.client.txn(then=[put_op("jobs/2026122600000017", "paid")]))
        self.assertTrue(self.held(limit=2).is_held and self.held(limit=2).is_held)

    def test_key_that_may_be_data_is_named(self) -> None:
        """With a lease, it cannot be told from the key that a restore keeps."""
        lease = self.held("other").lease
        self.done(self.client.txn(then=[put_op("jobs/2026122600000017", "paid", lease)]))
        refusal = self.failureResultOf(self.start(self.lock(wait=0).acquire()), LockTimeout).value
        self.assertIn("held by the key 'jobs/2026122600000017'", str(refusal))
        self.assertEqual(refusal.holders, ("paid",))

    def test_wait(self) -> None:
        """After a timeout, no key remains; without waiting, the timeout comes at once."""
        self.held()
        patient = self.start(self.lock("jobs", TTL, wait=5.0).acquire())
        self.failureResultOf(self.start(self.lock("jobs", TTL, wait=0).acquire()), LockTimeout)
        self.pass_time(4.9)
        self.assertNoResult(patient)
        self.pass_time(0.2)
        self.failureResultOf(patient, LockTimeout)
        self.assertEqual(len(self.keys()), 1)
        self.assertEqual(self.cluster.lessor.measured, 1)

    def test_wrong_use(self) -> None:
        """Invalid names are rejected, and a Lock can be acquired only once."""
        for name in ("", "jobs/", "a\nb"):
            self.assertRaises(ValueError, self.client.lock, name)
        self.assertRaises(BadRequest, self.lock, "jobs", 0.5)
        lock = self.held()
        self.failureResultOf(self.start(lock.acquire()), RuntimeError)
        self.assertTrue(lock.is_held)


class UnknownTests(MemoryClusterTestCase):
    """Answers that get lost."""

    def test_lost_answers(self) -> None:
        """Whichever answer gets lost, the lock is acquired once, and released."""
        for name in ("Grant", "Txn", "List", "Revoke"):
            self.cluster.lost_answers = [name]
            lock = self.lock("jobs", TTL)
            taking = self.start(lock.acquire())
            self.pass_time(1.0)
            self.successResultOf(taking)
            self.assertEqual(len(self.keys()), 1, name)
            leaving = self.start(lock.release())
            self.pass_time(1.0)
            self.successResultOf(leaving)
            self.assertEqual((self.keys(), self.cluster.lost_answers), ([], []), name)
        self.pass_time(2 * TTL)
        self.assertEqual(self.cluster.lessor.measured, 0)

    def test_nobody_there(self) -> None:
        """If no node can be reached, acquiring fails after the timeout."""
        self.cluster.leave()
        taking = self.start(self.lock("jobs", TTL).acquire())
        self.pass_time(TIMEOUT_SECONDS + RELEASE_SECONDS)
        self.failureResultOf(taking, Unavailable)

    def test_release_without_nodes(self) -> None:
        """A release returns even if no node can be reached; the lock ends with its lease."""
        self.client = self.cluster.client(timeout=60.0)
        lock = self.held()
        self.cluster.hangs = True
        leaving = self.start(lock.release())
        self.assertFalse(lock.is_held)
        self.pass_time(RELEASE_SECONDS)
        self.successResultOf(leaving)
        self.cluster.hangs = False
        self.pass_time(TTL)
        self.assertEqual(self.keys(), [])

    def test_cancelled_while_asking(self) -> None:
        """A lock can be cancelled while its first request waits for an answer."""
        self.cluster.hangs = True
        taking = self.start(self.lock("jobs", TTL).acquire())
        taking.cancel()
        self.failureResultOf(taking, CancelledError)


class LossTests(MemoryClusterTestCase):
    """Losing a lock."""

    def lost(self, lock: Lock) -> Deferred[Any]:
        told: Any = lock.when_lost()
        return told

    def test_told_in_time(self) -> None:
        """A holder without a connection loses the lock before another process can acquire it."""
        lock = self.held()
        told = self.lost(lock)
        other: Client = self.cluster.client()
        self.cluster.away = True
        key = lock.key
        for _ in range(200):
            self.clock.advance(TICK)
            if told.called:
                break
            self.assertTrue(lock.is_held)
        self.assertFalse(lock.is_held)
        self.assertIsInstance(self.successResultOf(told), LockLost)
        self.cluster.away = False
        self.assertEqual(self.keys(), [key])
        following = other.lock("jobs", TTL)
        self._locks.append(following)
        taking = self.start(following.acquire())
        self.assertNoResult(taking)
        self.pass_time(TTL)
        self.assertEqual(self.keys()[:1], [f"jobs/{2:016x}"])
        self.assertGreater(self.successResultOf(taking), lock.token)

    def test_lost_before_the_work_begins(self) -> None:
        """Work does not begin if the loop was blocked until the lease had ended."""
        lock, calls = self.held(), []

        async def work() -> None:
            calls.append("begun")

        self.clock.rightNow += TTL  # no timer fires
        self.failureResultOf(self.start(lock.run(work())), LockLost)
        self.assertEqual(calls, [])

    def test_hanging_nodes(self) -> None:
        """A holder keeps the lock while a node hangs for less than the TTL."""
        lock = self.held()
        self.pass_time(TTL / 3 - TICK)
        self.cluster.hangs = True
        self.pass_time(TTL / 3)
        self.cluster.hangs = False
        self.pass_time(3 * TTL)
        self.assertTrue(lock.is_held)

    @slow
    def test_outage(self) -> None:
        """A holder keeps the lock during an outage that is shorter than the lease."""
        for seconds in (0.5, 1.0, 1.3, 1.6):
            lock = self.held(f"jobs {seconds}")
            self.pass_time(TTL / 3 - TICK)
            self.cluster.away = True
            self.pass_time(seconds)
            self.cluster.away = False
            self.pass_time(2 * TTL)
            self.assertTrue(lock.is_held, seconds)

    def test_revoked(self) -> None:
        """If the lease is revoked, the holder is notified at once."""
        lock = self.held()
        told = self.lost(lock)
        self.done(self.cluster.client().revoke(1))
        self.assertIn("jobs", str(self.successResultOf(told)))
        self.assertFalse(lock.is_held)
        self.done(lock.release())
        self.assertEqual(self.cluster.lessor.measured, 0)

    def test_end_of_the_block(self) -> None:
        """``async with`` raises LockLost at its end if the lock was lost."""

        async def work(problem: Exception | None) -> None:
            async with self.lock("jobs", TTL) as lock:
                await self.cluster.client().revoke(lock.lease)
                self.clock.pump([0.0] * 5)
                if problem is not None:
                    raise problem

        self.failureResultOf(self.start(work(None)), LockLost)
        self.failureResultOf(self.start(work(KeyError())), KeyError)

    def test_fenced(self) -> None:
        """A write under the lock is done while it is held, and refused after."""
        lock = self.held()
        revision = self.done(lock.put("a", "1"))
        unlike = self.done(lock.txn([compare("a", "value", "2")], [put_op("a", "3")]))
        self.assertFalse(unlike.succeeded)
        self.assertTrue(lock.is_held)
        fence = lock.fence
        self.done(self.cluster.client().revoke(lock.lease))
        self.failureResultOf(self.start(lock.put("a", "4")), LockLost)
        self.assertFalse(self.done(self.client.txn([fence], [put_op("a", "5")])).succeeded)
        self.done(lock.release())
        self.failureResultOf(self.start(lock.put("a", "6")), LockLost)
        item = self.done(self.client.get("a", detail=True))
        self.assertEqual((item.value, item.revision), ("1", revision))

    def test_run(self) -> None:
        """Work is cancelled when the lock is lost, and then raises LockLost."""
        ended: list[str] = []

        async def work() -> None:
            try:
                await Deferred()
            except CancelledError:
                ended.append("cancelled")
                raise

        async def quick() -> int:
            return 7

        lock = self.held()
        self.assertEqual(self.done(lock.run(quick())), 7)
        cancelled = self.start(lock.run(work()))
        cancelled.cancel()
        self.failureResultOf(cancelled, CancelledError)
        running = self.start(lock.run(work()))
        self.assertEqual(ended, ["cancelled"])
        self.done(self.cluster.client().revoke(lock.lease))
        self.failureResultOf(running, LockLost)
        self.failureResultOf(self.start(lock.run(work())), LockLost)
        self.assertEqual(ended, ["cancelled"] * 2)  # after the loss, it has not begun

    def test_lost_while_waiting(self) -> None:
        """A waiting process that loses its lease queues up again."""
        first = self.held()
        second = self.lock("jobs", TTL)
        taking = self.start(second.acquire())
        self.done(self.cluster.client().revoke(second.lease))
        self.pass_time(TTL)
        self.assertNoResult(taking)
        self.assertEqual(len(self.keys()), 2)
        self.done(first.release())
        self.pass_time(1.0)
        self.assertEqual(self.successResultOf(taking), second.token)
        self.done(second.release())
        self.assertEqual(self.keys(), [])
