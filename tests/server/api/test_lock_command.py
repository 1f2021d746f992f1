"""The command Lock of the WebSocket."""

import math

from tests.server.api.multiplexed_peer import Peer, PeerTestCase
from uring.core.keyspace import leases
from uring.core.keyspace.commands import DeleteRange, Grant, Put, Revoke
from uring.core.recipes.locks import with_limit
from uring.errors import NoLeader
from uring.request_handlers.websocket import lock_holders, lock_queue_cache
from uring.request_handlers.websocket.locks import Contender


class LockTests(PeerTestCase):
    def lock(self, lease, **fields):
        """Return a new client that has asked for the lock, and the data of its reply."""
        peer = Peer(self.engine)
        code, data = peer.ask("Lock", name="jobs", lease=lease, **(fields or {"ttl": 5}))
        self.assertEqual(code, 200)
        self.engine.clock.advance(0)  # the watch of the queue begins
        return peer, data

    def news(self, peer):
        self.engine.clock.advance(0)
        return [name for message in peer.take() for name in message]

    def pass_seconds(self, seconds):
        self.engine.clock.advance(seconds)
        self.engine.hub.sweep()

    def test_a_free_lock_is_acquired_immediately(self):
        peer, data = self.lock(2**52, ttl=5, value="me")
        self.assertEqual(data, {"token": 2, "revision": 2, "ahead": 0})
        _, item = self.ask("Look", key="jobs/0010000000000000")
        self.assertEqual((item["value"], item["lease"], item["created"]), ("me", 2**52, 2))
        self.assertEqual(self.ask("Revoke", lease=2**52)[1]["ttl"], 5)
        self.assertEqual(self.news(peer), ["Lost"])
        self.pass_seconds(lock_queue_cache.UNUSED_SECONDS)
        self.assertEqual((self.engine.hub.count(b"k"), peer.session.in_flight), (0, 0))
        self.assertEqual(self.engine.followed_queues, {})

    def test_an_existing_lease_must_not_be_shorter_than_the_holder_believes(self):
        self.ask("Grant", id=1, ttl=3)
        self.assertEqual(self.ask("Lock", name="jobs", lease=1, ttl=60), (409, "conflict"))
        self.assertEqual(self.lock(2)[1]["ahead"], 0)

    def test_clients_share_the_queue(self):
        """Later clients need no read, also after a pause in which the lock was held or free."""
        self.lock(1)
        self.patch(type(self.engine), "query", lambda *arguments: self.fail("the queue was read"))
        self.pass_seconds(2)
        self.assertEqual(self.lock(2)[1]["ahead"], 1)
        self.engine.submit([Revoke(1), Revoke(2)], list)
        self.pass_seconds(0.5)
        self.assertEqual((self.lock(3)[1]["ahead"], self.engine.hub.count(b"k")), (0, 1))

    def test_other_keys_do_not_keep_the_queue(self):
        self.lock(1)
        self.ask("Revoke", lease=1)
        for _ in range(2):
            self.ask("Put", key="jobs/data", store="")
            self.pass_seconds(0.5)
        self.assertEqual(self.engine.hub.count(b"k"), 0)

    def test_failure_ends_the_shared_queue(self):
        """A queue whose watch was dropped would keep all later clients waiting."""
        holder, _ = self.lock(1)
        broken = self.patch(lock_queue_cache.FollowedQueue, "_front", lambda queue: 1 / 0)
        self.ask("Put", key="jobs/data", store="")
        broken.restore()
        self.assertEqual(len(self.flushLoggedErrors(ZeroDivisionError)), 1)
        self.assertEqual(self.news(holder), ["Ended"])
        self.assertEqual(self.lock(2)[1]["ahead"], 1)

    def test_changes_between_the_pages(self):
        """Keys that leave and join while a long queue is read are counted once."""
        self.patch(lock_queue_cache, "FIRST_PAGE_KEYS", 2)
        for lease in range(1, 5):
            self.engine.submit([Grant(5000, lease), Put(b"kjobs/%016x" % lease, b"", lease)], list)
        query = type(self.engine).query

        def changing(engine, queries, *arguments):
            if queries[0].limit == lock_queue_cache.PAGE_KEYS:
                gone = [DeleteRange(b"kjobs/%016x" % number) for number in (1, 3, 4)]
                engine.submit([*gone, Put(b"kjobs/%016x" % 4, b"", 4)], list)
            query(engine, queries, *arguments)

        self.patch(type(self.engine), "query", changing)
        waiter, _ = self.lock(9)
        self.assertEqual((self.news(waiter), self.lock(10)[1]["ahead"]), ([], 3))
        self.ask("Delete", key=f"jobs/{2:016x}")
        self.assertEqual(self.news(waiter), ["Acquired"])

    def test_order_of_arrival(self):
        peers = [self.lock(lease)[0] for lease in (9, 3, 7, 5)]
        self.ask("Revoke", lease=3)
        self.assertEqual([self.news(peer) for peer in peers], [[], ["Lost"], [], []])
        self.ask("Revoke", lease=9)
        self.assertEqual([self.news(peer) for peer in peers], [["Lost"], [], ["Acquired"], []])
        self.ask("Revoke", lease=7)
        self.assertEqual([self.news(peer) for peer in peers], [[], [], ["Lost"], ["Acquired"]])

    def share(self, lease, limit):
        return self.lock(lease, ttl=5, value=with_limit("", limit), shared=True)

    def test_a_release_tells_only_the_waiters_that_it_admits(self):
        limits = (2, 2, 2, math.inf, math.inf, 1, math.inf)
        peers, replies = zip(*map(self.share, range(1, 8), limits, strict=True), strict=True)
        self.assertEqual([each["ahead"] for each in replies], [0, 0, 2, 3, 4, 5, 6])
        for lease, admitted in ((2, [3]), (1, [4]), (3, [5]), (6, [7])):
            self.ask("Revoke", lease=lease)
            told = [number for number, peer in enumerate(peers, 1) if "Acquired" in self.news(peer)]
            self.assertEqual(told, admitted)

    def test_a_reader_that_joins_or_leaves_wakes_no_crowd(self):
        for lease in range(1, 21):
            self.share(lease, math.inf)
        woken, changed = [], Contender.changed
        self.patch(Contender, "changed", lambda *it: woken.append(it) or changed(*it))
        self.share(21, math.inf)
        self.ask("Revoke", lease=10)
        self.assertLessEqual(len(woken), 5)

    def test_a_value_that_looks_like_a_limit_does_not_share_a_plain_lock(self):
        self.lock(1, ttl=5, value="uring:shared a")
        peer, data = self.lock(2, ttl=5, value="uring:shared b")
        self.assertEqual((data["ahead"], self.news(peer)), (1, []))
        self.ask("Revoke", lease=1)
        self.assertEqual(self.news(peer), ["Acquired"])

    def test_an_older_key_that_joins_the_queue_late_limits_the_readers(self):
        self.ask("Put", key=f"jobs/{1:016x}", store="data")
        self.share(2, math.inf)
        self.engine.submit([Grant(5000, 1), Put(b"kjobs/%016x" % 1, b"", 1)], list)
        self.assertEqual(self.share(3, math.inf)[1]["ahead"], 2)

    def holders(self):
        code, items = self.ask("Holders", name="jobs")
        return [item["lease"] for item in items] if code == 200 else code

    def test_holders_are_current_although_the_cached_queue_lags(self):
        self.assertEqual(self.holders(), 404)
        for lease in range(1, 13):
            self.share(lease, 2)
        self.assertEqual(self.holders(), [1, 2])
        self.patch(type(self.engine.hub), "publish", lambda hub, applied: None)
        self.engine.submit([Revoke(1), DeleteRange(b"kjobs/%016x" % 2)], list)
        self.engine.submit([Put(b"kjobs/%016x" % 2, b"at the back", 2)], list)
        self.assertEqual(self.holders(), [3, 4])
        self.engine.submit(list(map(Revoke, range(3, 10))), list)
        self.assertEqual(self.holders(), 404)  # it has not read the second holder's key

    def test_holders_with_more_data_than_a_page_must_be_listed(self):
        self.patch(lock_holders, "PAGE_BYTES", 1000)
        for lease in (1, 2):
            self.lock(lease, ttl=5, value="v" * 1000 if lease == 2 else "")
        self.assertEqual(self.holders(), [1])
        self.ask("Revoke", lease=1)
        self.assertEqual(self.holders(), 404)

    def test_on_etcd_an_uncontended_lock_leaves_no_watch_behind(self):
        self.patch(type(self.engine), "is_remote", True)
        peer, _ = self.lock(1)
        self.assertEqual(self.engine.hub.count(b"k"), 1)
        self.ask("Revoke", lease=1)
        self.assertEqual((self.news(peer), self.engine.hub.count(b"k")), (["Lost"], 0))

    def test_waiter_that_is_deleted_with_the_holder(self):
        self.lock(1)
        waiter, _ = self.lock(2)
        self.engine.submit([DeleteRange(b"kjobs/", b"kjobs0")], list)
        self.assertEqual(self.news(waiter), ["Lost"])

    def test_repeat_and_resume(self):
        self.lock(1)
        _, first = self.lock(2)
        self.assertEqual(first["ahead"], 1)
        self.assertEqual(self.lock(2)[1], first)
        resumed, data = self.lock(2, token=first["token"])
        self.assertEqual(data, first)
        self.assertEqual(self.ask("Lock", name="jobs", lease=2, token=1), (404, None))
        self.ask("Revoke", lease=1)
        self.assertEqual(self.news(resumed), ["Acquired"])
        self.assertEqual(self.ask("Lock", name="jobs", lease=1, token=2), (404, None))

    def test_unlock_tells_whether_the_key_was_still_there(self):
        for lease, is_deleted in ((1, False), (2, True)):
            token = self.lock(lease)[1]["token"]
            if is_deleted:
                self.ask("Delete", key=f"jobs/{lease:016x}")
            reply = self.ask("Unlock", name="jobs", lease=lease, token=token)
            self.assertEqual(reply, (200, {"held": not is_deleted}))
            self.assertEqual(self.ask("Lease", lease=lease), (404, None))

    def test_a_lock_without_a_ttl_needs_an_existing_lease(self):
        self.assertEqual(self.ask("Lock", name="jobs", lease=1), (404, None))
        self.ask("Grant", ttl=5)
        self.assertEqual(self.lock(1, value="v")[1]["ahead"], 0)

    def test_keys_that_count(self):
        """Those of locks by hand, of etcd's clients and of a restore do; other keys do not."""
        turns = {b"ab": 0xAB, b"-ab": 2**64 - 0xAB, b"0000000000000007": 7, b"0" * 15 + b"8": 9}
        turns |= {b"%d" % lease: lease for lease in (171_000, 2**63 - 1)}  # from npm's etcd3
        for digits, lease in turns.items():
            self.engine.submit([Grant(5000, lease), Put(b"kjobs/" + digits, b"", lease)], list)
        for key in ("jobs/1", "jobs/a/0000000000000001", "jobs/0000000000000001"):
            self.ask("Put", key=key, store="")
        self.ask("Put", key="jobs/12", store="", lease=7)
        self.assertEqual(self.lock(2)[1]["ahead"], len(turns))

    def test_a_waiter_in_a_long_queue_acquires_only_at_its_front(self):
        self.patch(lock_queue_cache, "FIRST_PAGE_KEYS", 2)
        self.patch(lock_queue_cache, "PAGE_KEYS", 2)
        for lease in range(1, 7):
            self.lock(lease)
        last, data = self.lock(7)
        self.assertEqual(data["ahead"], 6)
        for lease in (6, 5, 1, 4, 3):
            self.ask("Revoke", lease=lease)
            self.assertEqual(self.news(last), [])
        self.ask("Revoke", lease=2)
        self.assertEqual(self.news(last), ["Acquired"])

    def test_cancel_before_the_reply(self):
        self.engine.holding = True
        self.peer.send("Lock", name="jobs", lease=1, ttl=5)
        self.peer.send("Cancel")
        self.engine.holding = False
        self.engine.release()
        self.assertEqual((self.news(self.peer), self.engine.hub.count(b"k")), ([], 0))
        self.assertEqual(self.peer.session.in_flight, 0)
        self.assertEqual(self.lock(2)[1]["ahead"], 1)

    def test_node_that_cannot_serve(self):
        peer, _ = self.lock(1)
        self.engine.hub.stop()
        self.assertEqual(self.news(peer), ["Ended"])
        self.engine.error = NoLeader("none")
        self.assertEqual(peer.ask("Lock", name="jobs", lease=1, token=2), (503, "no_leader"))
        self.assertEqual(peer.ask("Lock", name="jobs", lease=2, ttl=5), (503, "no_leader"))

    def test_too_many_leases(self):
        self.patch(leases, "LEASES_MAX", 0)
        self.assertEqual(self.ask("Lock", name="jobs", lease=1, ttl=5), (409, "conflict"))
        self.assertIn("revoke some", self.peer.error["detail"])

    def test_invalid_arguments_write_nothing(self):
        for wrong in ({"name": "a/"}, {"name": "a" * 4090}, {"lease": 0}, {"token": 2}):
            reply = self.ask("Lock", **{"name": "jobs", "lease": 1, "ttl": 5, **wrong})
            self.assertEqual(reply, (400, "bad_request"))
        self.assertEqual(self.engine.applied, 0)
