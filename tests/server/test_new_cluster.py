"""Tokens and owners in the state of a cluster that is restored or recovered."""

from tests.core.keyspace.base import KeyspaceTestCase
from tests.selection import slow
from tests.support.commands import get, put
from tests.support.router_keys import router_keys, worker_key
from uring.core.keyspace import history, keys, leases
from uring.core.keyspace.commands import Grant, KeepAlive
from uring.core.keyspace.records import KeyValue
from uring.core.keyspace.successor_revision import EPOCH, PER_SECOND
from uring.core.partitions.model import PREFIX, load
from uring.core.partitions.ownership_changes import assign
from uring.core.recipes.jobs.timers import ClaimInfo, TimerKeys
from uring.core.recipes.routers import KEYS_MAX, record_of
from uring.server.recovery.new_cluster import first_revision, renew_state

YEAR = 365 * 24 * 3600
NOW = EPOCH + 2 * YEAR


class RevisionTests(KeyspaceTestCase):
    def test_restored_again(self):
        """A later restore of any backup is ahead of all that the earlier clusters have assigned."""
        first = first_revision(5000, NOW)
        reached = first + 60 * PER_SECOND // 2
        for backup in (7, 5000, first + 10, reached):
            self.assertGreater(first_revision(backup, NOW + 60), reached)

    def test_wrong_clock(self):
        """With a clock that is behind the backup, each restore still has greater revisions."""
        backup = first_revision(1, NOW)
        self.assertGreater(first_revision(backup, 0.0), backup + 2**31)
        earlier, later = (first_revision(backup, NOW - YEAR + each) for each in (0, 60))
        self.assertGreater(later, earlier + 1000)

    def test_range(self):
        """Revisions stay exact in JavaScript, and leave 16 bits to the transfers of a ring."""
        revision = 1
        for number in range(1000):
            revision = first_revision(revision, NOW + 40 * YEAR + number)
        self.assertLess(revision << 16, 2**63)
        self.assertLess(first_revision(1, 1e18), 2**53)


class OwnerTests(KeyspaceTestCase):
    def item(self, key):
        return self.query(get(key)).items[0]

    def partitions(self):
        found = keys.iterate(self.state, PREFIX, keys.after(PREFIX))
        return load("jobs", (KeyValue(*each) for each in found))

    def test_locks(self):
        """Holders lose their leases and tokens, and their keys block the lock for one more TTL."""
        self.apply(Grant(5000), Grant(7000), Grant(9000))
        names = ["job/2", f"job/{1:016x}", "attached"]
        self.apply(put(names[0], "a", 2), put(names[1], "b", 1), put(names[2], "c", 1))
        self.apply(put("service", "address", 3))
        service, newest = self.item("service"), self.machine.revision(self.state)
        renew_state(self.state, self.state, NOW)
        alive = [self.one(KeepAlive(lease)).alive for lease in (1, 2, 3)]
        self.assertEqual((alive, self.item("service")), ([False, False, True], service))
        items = [self.item(name) for name in names]
        self.assertEqual([each.value for each in items], [b"a", b"b", b"c"])
        lengths = [leases.load(self.state, each.lease).ttl_ms for each in items]
        self.assertEqual(lengths, [7000, 5000, 5000])
        self.assertTrue(newest < items[0].create_revision < items[1].create_revision)
        self.assertEqual(self.item(f"job/{items[0].lease:016x}").lease, items[0].lease)
        # The history has none of these changes, so that no watch may begin before them.
        last = max(each.mod_revision for each in items)
        self.assertGreaterEqual(history.floor(self.state), last)
        self.assertGreater(self.one(put("a", "")).revision, last)

    def test_workers(self):
        """No worker has its partitions, and they wait for it, also after a second recovery."""
        self.apply(Grant(5000), put("partitions/jobs/count", "4"))
        self.apply(put("partitions/jobs/workers/1", "{}", 1))
        self.apply(assign(self.partitions()).txn)
        for now in (NOW, NOW + 1):
            renew_state(self.state, self.state, now)
            found = self.partitions()
            ((lease, name),) = found.stopped.items()
            self.assertEqual((found.workers, name), ({}, "former-worker-1"))
            self.assertEqual([each.worker for each in found.owned], [lease] * 4)
        self.apply(put("partitions/jobs/workers/2", "{}"))
        self.apply(assign(self.partitions()).txn)
        self.assertEqual(self.partitions().owned, found.owned)

    def test_timers(self):
        """A timer that was running gets a new token, and waits one TTL for its former worker."""
        timers = TimerKeys("mail")
        claim = ClaimInfo("id", 1, "host 1", 0).encode()
        self.apply(Grant(5000), put(timers.worker_key(1), "", 1), put(timers.run + "a", claim))
        self.apply(put(timers.run + "other", "data"))
        other = self.item(timers.run + "other")
        renew_state(self.state, self.state, NOW)
        worker, run = self.item(timers.worker_key(1)), self.item(timers.run + "a")
        self.assertFalse(self.one(KeepAlive(1)).alive)
        self.assertEqual(leases.load(self.state, worker.lease).ttl_ms, 5000)
        self.assertEqual((run.value.decode(), run.lease), (claim, 0))
        self.assertTrue(other.mod_revision < worker.create_revision < run.create_revision)
        self.assertEqual(self.item(timers.run + "other"), other)

    def test_running_timer_keeps_its_slot(self):
        """Workers free a slot that is older than its worker's key and than its claim."""
        timers = TimerKeys("mail")
        claim = ClaimInfo("id", 1, "host 1", 0, concurrency_key="tenant/7")
        slot = timers.slot_key(claim)
        self.apply(Grant(5000), put(timers.worker_key(1), "", 1))
        self.apply(put(timers.run + "a", claim.encode()), put(slot, "value"))
        renew_state(self.state, self.state, NOW)
        run = self.item(timers.run + "a")
        self.assertEqual(self.item(slot).create_revision, run.create_revision)
        self.assertEqual(self.item(slot).value, b"value")

    @slow
    def test_routers_keys_wait_for_one_ttl_and_no_worker_remains(self):
        owned = router_keys("chats", 1, *map(str, range(KEYS_MAX)))
        self.apply(Grant(5000))
        for each in owned.items():
            self.one(put(*each, 1))
        for now in (NOW, NOW + 1):
            before = self.item(record_of("chats", "1"))
            newest = self.machine.revision(self.state)
            renew_state(self.state, self.state, now)
            record = self.item(record_of("chats", "1"))
            self.assertFalse(self.one(KeepAlive(before.lease)).alive)
            self.assertEqual(leases.load(self.state, record.lease).ttl_ms, 5000)
            self.assertEqual(leases.count_keys(self.state, record.lease), len(owned))
            self.assertEqual(record.value, before.value)
            self.assertGreater(record.mod_revision, newest)
            self.assertEqual(self.item(worker_key("chats", 1)).value, b"")

    def test_ending_lease(self):
        """A lease whose keys are being deleted has no holder any more."""
        lease = self.one(Grant(5000))
        self.one(put(f"job/{lease.id:016x}", "", lease.id))
        leases.begin_end(self.state, lease, 2)
        renew_state(self.state, self.state, NOW)
        self.assertEqual([each.id for each in leases.list_all(self.state, 0, 9)], [lease.id])

    def test_keep_owners_preserves_lock_keys(self):
        self.apply(Grant(5000), put(f"job/{1:016x}", "", 1))
        before = self.item(f"job/{1:016x}")
        renew_state(self.state, self.state, NOW, keep_owners=True)
        self.assertEqual(self.item(f"job/{1:016x}"), before)
