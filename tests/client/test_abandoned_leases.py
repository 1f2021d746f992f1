"""After an outage, a process revokes the leases that it has given up."""

from twisted.internet.defer import Deferred

from tests.client.base import TTL, MemoryClusterTestCase
from tests.selection import slow
from uring.client import put_op
from uring.client.calls.keys import KeyCalls
from uring.client.leases import abandoned
from uring.client.leases.renewal import RELEASE_SECONDS

OUTAGE = 40.0


class FormerLeaseTests(MemoryClusterTestCase):
    def setUp(self):
        async def put(calls, key, value, lease):
            return (await calls.txn(then=[put_op(key, value, lease)])).revision

        super().setUp()
        self.patch(KeyCalls, "put", put)  # this cluster stores keys only by transactions

    def tearDown(self):
        self.start(self.client.close())
        super().tearDown()

    def outage(self):
        """Stop the cluster, whose leases then last until the test ends."""
        self.cluster._ticking.stop()
        self.cluster.leave()

    def recover(self):
        self.pass_time(OUTAGE)
        self.cluster.away = False
        self.pass_time(2.5)

    def released_in_outage(self, *names):
        locks = [self.held(name) for name in names]
        self.outage()
        for lock in locks:
            self.start(lock.release())
        self.pass_time(RELEASE_SECONDS)

    @slow
    def test_locks_released_in_an_outage_are_deleted_afterwards(self):
        self.released_in_outage("a", "b", "c")
        self.recover()
        self.assertEqual(self.keys(), [])

    def test_not_behind_itself(self):
        """A request right after the outage does not wait for the next retry."""
        self.released_in_outage("a", "jobs")
        self.cluster.away = False
        lock = self.held(wait=0)
        self.assertEqual(self.keys(), [lock.key])

    def test_lost_lock_stays_until_its_release(self):
        """Its work may still be running."""
        lock = self.held()
        self.outage()
        self.recover()
        self.assertEqual((lock.is_held, self.keys()), (False, [lock.key]))

    @slow
    def test_a_leader_is_reelected_without_waiting_for_its_old_lease(self):
        tokens = []

        async def lead(leadership):
            tokens.append(leadership.token)
            await leadership.wait_lost()

        self.start(self.client.election("boss", TTL).run(lead))
        self.outage()
        self.recover()
        self.assertEqual((len(tokens), len(self.keys())), (2, 1))

    @slow
    def test_a_member_replaces_its_old_key_after_an_outage(self):
        member = self.done(self.client.group("api", TTL).join("me").start())
        self.outage()
        self.recover()
        self.assertEqual((member.is_current, self.keys()), (True, [member.key]))

    @slow
    def test_a_schedule_worker_replaces_its_old_key_after_an_outage(self):
        async def job(run):
            pass

        self.client.schedule("yearly", "@yearly", ttl=TTL).start(job)
        self.pass_time(1)
        (before,) = self.keys("schedules/live/worker")
        self.outage()
        self.recover()
        (after,) = self.keys("schedules/live/worker")
        self.assertNotEqual(after, before)

    @slow
    def test_job_that_is_still_running(self):
        """Other processes must not get its run earlier than they would by the TTL."""
        ended = Deferred()

        async def job(run):
            try:
                await Deferred()
            finally:
                await ended

        schedule = self.client.schedule("yearly", "@yearly", ttl=TTL)
        schedule.start(job)
        self.pass_time(1)
        self.done(schedule.trigger())
        self.pass_time(1)
        (before,) = self.keys("schedules/live/worker")
        self.outage()
        self.recover()
        self.assertIn(before, self.keys())
        ended.callback(None)
        self.pass_time(1)
        self.assertNotIn(before, self.keys())

    @slow
    def test_a_worker_stopped_in_an_outage_is_removed_afterwards(self):
        jobs = self.client.partitions("jobs", 2, ttl=TTL)
        self.start(jobs.run(lambda part: part.wait_lost()))
        self.assertEqual(len(self.keys("partitions/jobs/workers/")), 1)
        self.outage()
        jobs.stop()
        self.recover()
        self.assertEqual(self.keys("partitions/jobs/workers/"), [])

    @slow
    def test_lease_of_another_process(self):
        """A new cluster has given the same ID to another member, which stays."""
        member = self.done(self.client.group("api", TTL).join("me").start())
        key, lease = member.key, member._session.lease.id
        self.done(self.client.put(key, "another", lease=lease))
        self.outage()
        self.start(member.close())
        self.recover()
        self.assertEqual(self.keys(), [key])

    @slow
    def test_only_a_limited_number_of_leases_is_remembered(self):
        self.patch(abandoned, "LEASES_MAX", 2)
        self.released_in_outage("a", "b", "c")
        self.recover()
        self.assertEqual(len(self.keys()), 1)

    def test_ends_with_the_client(self):
        self.released_in_outage("jobs")
        self.done(self.client.close())
        self.assertEqual(self.clock.getDelayedCalls(), [])
