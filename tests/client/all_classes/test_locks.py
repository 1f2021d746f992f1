"""Locks and elections."""

import threading

from tests.client.all_classes.base import for_all_classes
from tests.client.all_classes.relay import NO_SUBPROTOCOL, SHARED
from tests.selection import slow
from tests.support.waiting import WAIT_SECONDS
from uring.client import LockLost, LockTimeout
from uring.client.leases.fencing import FencedKey
from uring.utils.runtime.base import Runtime


@for_all_classes(fallbacks=True)
class LockTests:
    def queued(self, lock, length):
        """Return the future of ``acquire``, when the queue has this length."""
        acquiring = self.in_thread(lock.acquire)
        self.wait_until(lambda: len(self.keys("jobs/")) == length)
        return acquiring

    def test_a_lock_writes_only_while_it_is_held(self):
        with self.client.lock("jobs", value="me") as lock:
            item = self.client.get(lock.key, detail=True)
            self.assertEqual((item.value, item.created, item.lease), ("me", lock.token, lock.lease))
            lock.put("report", "done")
            self.assertEqual((lock.is_held, lock.wait_lost(0.01)), (True, False))
        self.assertEqual((lock.is_held, lock.wait_lost()), (False, True))
        self.assertEqual(self.keys(), ["report"])
        self.assertRaises(LockLost, lock.put, "report", "late")

    @slow
    def test_lost_before_the_thread_runs(self):
        """Blocking work does not begin if its thread runs only after the loss."""
        start, election, begun = Runtime.to_thread, self.client.election("jobs"), []
        late = threading.Event()

        def start_late(runtime, function, *how):
            def run():
                if not late.is_set():
                    late.set()
                    (item,) = self.client.keys("jobs/")
                    self.client.revoke(item.lease)
                    self.wait_until(lambda: losses)
                return function()

            return start(runtime, run, *how)

        losses, lose = [], FencedKey._lose
        self.patch(FencedKey, "_lose", lambda *arguments: losses.append(lose(*arguments)))
        self.patch(Runtime, "to_thread", start_late)
        election.run(self.flavour.work(lambda leadership: begun.append(leadership.is_held)))
        self.assertEqual((len(losses), begun), (1, [True]))

    def test_order(self):
        """Turns go in order, also among clients that use other protocols, and if one leaves."""
        clients = (self.client, self.new_client(), self.client, self.client)
        locks = [client.lock("jobs") for client in clients]
        waiting = [self.queued(lock, place + 1) for place, lock in enumerate(locks)]
        locks[2].release()
        tokens = []
        for place in (0, 1, 3):
            tokens.append(waiting[place].result(WAIT_SECONDS))
            self.assertEqual([lock for lock in locks if lock.is_held], [locks[place]])
            locks[place].release()
        self.assertEqual(tokens, sorted(set(tokens)))
        self.assertIn("Cancelled", type(waiting[2].exception(WAIT_SECONDS)).__name__)
        self.assertEqual(self.keys(), [])

    def test_timeout(self):
        """A timeout leaves no key."""
        with self.new_client().lock("jobs") as lock:
            for wait in (0, 0.001, 0.1):
                self.assertRaises(LockTimeout, self.client.lock("jobs", wait=wait).acquire)
                self.assertEqual(self.keys(), [lock.key])

    def test_error_in_block(self):
        with self.assertRaises(KeyError), self.client.lock("jobs"):
            raise KeyError
        self.assertEqual(self.keys(), [])

    def test_taken_away(self):
        """The holder learns at once that its key or lease is gone, also after a lost connection."""
        other = self.new_client()
        for take in (lambda: other.delete(lock.key), lambda: other.revoke(lock.lease)):
            with self.assertRaises(LockLost), self.client.lock("jobs", ttl=600) as lock:
                self.relay.cut()
                take()
                self.assertTrue(lock.wait_lost(WAIT_SECONDS))

    def test_taken_away_just_before_the_end(self):
        with self.assertRaises(LockLost), self.client.lock("jobs") as lock:
            self.relay.is_silent = True
            self.new_client().revoke(lock.lease)
            self.relay.is_silent = False

    def test_lost_connection_while_waiting(self):
        first, second = self.new_client().lock("jobs"), self.client.lock("jobs")
        first.acquire()
        waiting = self.queued(second, 2)
        self.relay.cut()
        first.release()
        self.assertEqual(waiting.result(WAIT_SECONDS), second.token)
        second.release()

    def test_lost_answers(self):
        """The lock is acquired once, and its release reports no loss."""
        self.client.get("connected")
        self.relay.loses_answer = True
        with self.client.lock("jobs") as lock:
            self.assertEqual(self.keys(), [lock.key])
            self.relay.loses_answer = True
        self.assertEqual(self.keys(), [])

    @slow
    def test_closing_the_client_cancels_each_kind_of_wait(self):
        def acquirers(client):
            return [
                client.lock("a").acquire,
                client.lock("b", limit=2).acquire,
                client.election("c").campaign("me").acquire,
                client.rate_limit("d", 1, 3600).acquire,
            ]

        other = self.new_client()
        for acquire in [*acquirers(other), other.lock("b", limit=2).acquire]:
            acquire()
        waits = [self.in_thread(acquire) for acquire in reversed(acquirers(self.client))]
        self.wait_until(lambda: [len(list(other.keys(f"{it}/"))) for it in "abc"] == [2, 3, 2])
        self.client.close()
        for each in waits:
            self.assertEqual(type(each.exception(WAIT_SECONDS)).__name__, "CancelledError")

    def test_closing_the_client_releases_its_locks(self):
        lock = self.client.lock("jobs")
        with self.assertRaises(LockLost), lock:
            self.client.close()
        self.assertEqual(self.keys(), [])

    def test_keys_of_etcd(self):
        """A key without leading zeros holds the lock if it has the lease that it names."""
        self.client.put("jobs/12", "data")
        lease = self.client.grant(60)
        self.client.put(f"jobs/{lease:x}", "etcd", lease=lease)
        self.assertRaises(LockTimeout, self.client.lock("jobs", wait=0).acquire)
        self.assertEqual(self.client.election("jobs").leader().value, "etcd")
        self.client.revoke(lease)
        with self.client.lock("jobs", wait=0):
            pass

    def test_observers_see_each_change_of_the_leader(self):
        election = self.client.election("boss")
        leaders = iter(election.observe())
        self.assertIsNone(next(leaders))
        with election.campaign("one") as leadership:
            self.assertEqual(next(leaders).token, leadership.token)
            leadership.proclaim("uno")
            self.assertEqual((next(leaders).value, election.leader().value), ("uno", "uno"))
            leadership.resign()
        self.assertIsNone(next(leaders))

    @slow
    def test_renewed_and_expired(self):
        """A lock outlasts its TTL, and is lost before another gets it if no node answers."""
        with self.assertRaises(LockLost), self.client.lock("jobs", ttl=3) as lock:
            self.assertFalse(lock.wait_lost(3.5))
            self.relay.is_silent = True
            with self.new_client().lock("jobs"):
                self.assertFalse(lock.is_held)
            self.relay.is_silent = False


@for_all_classes()
class RollingUpgradeTests:
    @slow
    def test_other_version(self):
        """Holders and waiters continue at a node of the other version."""
        for before, after in ((SHARED, NO_SUBPROTOCOL), (NO_SUBPROTOCOL, SHARED)):
            one, two = self.new_relay(), self.new_relay()
            one.mode, two.mode = before, after
            client = self.new_client(one.address, two.address)
            first, second = client.lock("jobs"), client.lock("jobs")
            first.acquire()
            waiting = self.in_thread(second.acquire)
            self.wait_until(lambda: len(self.keys()) == 2)
            one.close()
            first.release()
            self.assertEqual(waiting.result(WAIT_SECONDS), second.token)
            self.client.delete(second.key)
            self.assertTrue(second.wait_lost(WAIT_SECONDS))
            second.release()
