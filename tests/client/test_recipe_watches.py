"""Each recipe reports a refused watch, and resumes when the refusal ends, if it can end."""

from twisted.internet.defer import Deferred

from tests.client.partitions.base import TTL, PartitionsTestCase
from tests.client.refusals import REFUSALS
from tests.selection import slow
from uring.client import put_op
from uring.client.health import Health
from uring.client.transport.failover import Transport
from uring.errors import (
    Forbidden,
    TooManyFailures,
    Unauthorized,
)


class RefusalTestCase(PartitionsTestCase):
    def setUp(self):
        super().setUp()
        self.program = self.client_with_token_file()
        self.admin = self.cluster.client()
        self.seen = []

    def tearDown(self):
        self.start(self.program.close())
        self.pass_time(1)
        super().tearDown()

    def refuse(self, kind, owner, method):
        def refuse(*arguments):
            raise kind("not now")

        refusal = self.patch(owner, method, refuse)
        self.cluster.leave()
        self.cluster.away = False
        return refusal

    def refuse_watches(self, kind):
        return self.refuse(kind, type(self.cluster.engine), "watch")

    def assert_reported(self):
        health = self.program.health()
        self.assertIn("not now", str(health.problems + health.notices))

    def check(self, change, has_arrived):
        """Call ``change(name)`` during each kind of refusal, and expect it to arrive afterwards."""
        self.pass_time(2)
        for kind in REFUSALS:
            refusal = self.refuse_watches(kind)
            self.pass_time(10)
            self.assert_reported()
            self.done(change(kind.code))
            refusal.restore()
            for _ in range(30):
                self.pass_time(1)
                if has_arrived(kind.code) and self.program.health() == Health([]):
                    break
            else:
                self.fail(f"no recovery from {kind.code}: {self.program.health()}")

    async def collect(self, values):
        async for value in values:
            self.seen.append(value)

    async def hold(self, held):
        self.seen.append(held)
        await Deferred()


class RefusalTests(RefusalTestCase):
    @slow
    def test_settings_resume(self):
        settings = self.done(self.program.settings("config/").start())
        self.check(
            lambda name: self.admin.txn(then=[put_op(f"config/{name}", "")]), settings.__contains__
        )

    def test_refusal_at_the_start_is_raised(self):
        self.refuse_watches(Forbidden)
        self.failureResultOf(self.start(self.program.settings("config/").start()), Forbidden)
        self.assertEqual(self.program.health(), Health([]))

    def test_outage_is_only_a_notice_for_settings(self):
        self.done(self.program.settings("config/").start())
        self.cluster.leave()
        self.pass_time(20)
        health = self.program.health()
        self.assertEqual((health.ok, len(health.notices)), (True, 1))

    @slow
    def test_group_observer_resumes(self):
        self.start(self.collect(self.program.group("web").observe()))
        group = self.admin.group("web")
        self.check(lambda name: group.join(name).start(), lambda name: name in self.seen[-1])

    @slow
    def test_election_observer_resumes(self):
        leadership = self.admin.election("boss").campaign("first")
        self.done(leadership.acquire())
        self.start(self.collect(self.program.election("boss").observe()))
        self.check(leadership.proclaim, lambda name: self.seen[-1].value == name)

    @slow
    def test_timer_worker_resumes(self):
        async def job(run):
            self.seen.append(run.timer)

        self.program.timers("set").start(job)
        self.check(lambda name: self.admin.timers("set").set(name, after=0), self.seen.__contains__)

    @slow
    def test_schedule_worker_resumes(self):
        async def job(run):
            self.seen.append(run)

        async def forget_runs(name):
            self.seen.clear()

        self.program.schedule("report", every=1).start(job)
        self.check(forget_runs, lambda name: len(self.seen) > 1)

    @slow
    def test_partition_worker_and_owner_lookup_resume(self):
        jobs = self.program.partitions("jobs", 1, ttl=TTL)
        jobs.start(self.hold)

        def is_owner_known(name):
            owner = self.done(jobs.owner("key"))
            return owner and self.seen[-1].is_held and owner.token == self.seen[-1].token

        self.check(self.admin.get, is_owner_known)

    @slow
    def test_assignment_worker_resumes(self):
        self.program.assignments("bots", 1).start(self.hold)
        bots = self.admin.assignments("bots")
        self.check(bots.add, lambda name: name in [item.name for item in self.seen])
        self.flushLoggedErrors(*REFUSALS)

    def check_registration(self, is_registered):
        self.pass_time(1)
        for kind in (Unauthorized, Forbidden):
            refusal = self.refuse(kind, Transport, "ask")
            self.pass_time(3 * TTL)
            self.assertFalse(is_registered())
            self.assertIn("not now", str(self.program.health().problems))
            refusal.restore()
            self.pass_time(TTL)
            self.assertTrue(is_registered())
            self.assertEqual(self.program.health(), Health([]))

    def test_member_rejoins_when_its_token_is_accepted_again(self):
        member = self.done(self.program.group("web", TTL).join("me").start())
        self.check_registration(lambda: member.is_current)

    def test_leader_campaigns_when_its_token_is_accepted_again(self):
        self.program.election("boss", TTL).start(self.hold)
        self.check_registration(lambda: self.seen[-1].is_held)


class FixedTokenTests(RefusalTestCase):
    """Only a restart can replace the token, so nothing waits for that."""

    rejection = Unauthorized

    def setUp(self):
        super().setUp()
        self.program = self.cluster.client(token="id.secret")

    def remove_token(self):
        self.pass_time(2)
        self.refuse(self.rejection, Transport, "ask")
        self.refuse_watches(self.rejection)
        self.pass_time(10)

    def assert_raises_the_rejection(self, work):
        running = self.start(work)
        self.remove_token()
        self.failureResultOf(running, Unauthorized)

    def test_idle_timer_worker_raises(self):
        self.assert_raises_the_rejection(self.program.timers("set", ttl=60).run(self.hold))

    def test_idle_schedule_worker_raises(self):
        self.assert_raises_the_rejection(self.program.schedule("report", every=999).run(self.hold))

    def test_leader_raises(self):
        self.assert_raises_the_rejection(self.program.election("boss", TTL).run(self.hold))

    def test_standby_candidate_raises(self):
        self.done(self.admin.election("boss").campaign("first").acquire())
        self.assert_raises_the_rejection(self.program.election("boss", TTL).run(self.hold))

    def test_partition_worker_raises(self):
        self.assert_raises_the_rejection(self.program.partitions("jobs", 1).run(self.hold))
        self.assertFalse(self.seen[0].is_held)

    def test_item_worker_raises(self):
        self.assert_raises_the_rejection(self.program.assignments("bots", 1).run(self.hold))
        self.flushLoggedErrors(Unauthorized)

    def test_observer_raises(self):
        self.assert_raises_the_rejection(self.collect(self.program.group("web").observe()))

    def test_background_worker_stops_and_is_unhealthy(self):
        self.program.election("boss", TTL).start(self.hold)
        self.remove_token()
        self.assertIn("has stopped", str(self.program.health().problems))
        self.assertEqual(len(self.flushLoggedErrors(Unauthorized)), 1)

    def test_member_is_unhealthy_until_it_is_closed(self):
        member = self.done(self.program.group("web", TTL).join("me").start())
        self.remove_token()
        self.assertIn("has left", str(self.program.health().problems))
        self.done(member.close())
        self.assertEqual(self.program.health(), Health([]))

    def test_settings_raise_in_changes_and_keep_their_values_with_a_notice(self):
        self.done(self.admin.txn(then=[put_op("config/color", "red")]))
        settings = self.done(self.program.settings("config/").start())
        self.assert_raises_the_rejection(self.collect(settings.changes()))
        self.assertEqual((settings["color"], settings.is_current), ("red", False))
        self.assertIn("no longer watched", self.program.health().notices[0])
        self.done(settings.close())
        self.assertEqual(self.program.health(), Health([]))

    def test_reads_of_lazy_settings_do_not_wait_for_another_watch(self):
        settings = self.done(self.program.settings("config/", lazy=True).start())
        self.remove_token()
        self.assertIsNone(settings._loading())


class ThrottledFixedTokenTests(FixedTokenTests):
    """A node answers like this once many invalid tokens have come from one address."""

    rejection = TooManyFailures
