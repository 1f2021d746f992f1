"""The steps of a set's charts, their route and their metrics."""

import time

from tests.server.api.job_support import JobsTestCase
from tests.support.job_keys import timer_keys
from uring.core.engine import timer_activity
from uring.core.engine.timer_activity import KEPT_SECONDS, STEP_SECONDS
from uring.request_handlers.timers import charts as timer_charts


class ChartTests(JobsTestCase):
    async def setUp(self):
        await super().setUp()
        self.now = time.time() // STEP_SECONDS * STEP_SECONDS
        self.patch(time, "time", lambda: self.now)
        self.activities = self.engine.measures.timers
        self.steps = timer_charts.ChartSteps(self.engine, self.clock, time.time)

    async def step(self):
        self.now += STEP_SECONDS
        self.steps.tick()
        while self.steps._is_counting:
            await self.request("GET", "/livez")
        self.steps._rest = 0  # how long the count took depends on the machine

    async def points(self, field):
        return [each[field] for each in (await self.read("/timers/mail/chart"))["points"]]

    async def test_the_backlog_has_the_due_timers_with_and_without_a_key(self):
        await self.store(
            timer_keys("mail", "a", -500)
            | timer_keys("mail", "b", -5, concurrency_key="acme")
            | timer_keys("mail", "c", 15)
            | timer_keys("mail", "d", 25, concurrency_key="acme")
            | timer_keys("other", "e", -5)
        )
        for _ in range(4):
            await self.step()
        self.assertEqual(await self.points("backlog"), [3, 4, 4, None])
        await self.assert_metrics('timers_backlog{name="mail"} 4')

    async def test_idle_sets_leave_room_for_the_charts_of_active_sets(self):
        self.patch(timer_charts, "CHARTED_SETS_MAX", 2)
        for name in ("a", "b", "c"):
            await self.store(timer_keys(name, "x", 500))
        await self.step()
        self.assertEqual(list(self.activities.sets), [b"a"])
        self.activities.add(b"c").succeeded = 1
        await self.step()
        self.assertEqual(list(self.activities.sets), [b"c"])
        await self.assert_metrics("jobs_uncharted_sets 2")

    async def test_each_step_has_its_own_attempts_and_delays(self):
        await self.store(timer_keys("mail", "a", 500))
        activity = self.activities.add(b"mail")
        activity.succeeded = 3
        activity.delays.observe(1)
        activity.delays.observe(3)
        await self.step()
        activity.failed = 1
        self.assertEqual(await self.points("succeeded"), [3, 0])
        self.assertEqual(await self.points("failed"), [0, 1])
        self.assertEqual(await self.points("delay"), [2, None])
        await self.assert_metrics(
            'timers_attempts_total{name="mail",outcome="succeeded"} 3',
            'timers_attempts_total{name="mail",outcome="failed"} 1',
            'timers_delay_seconds_sum{name="mail"} 4',
        )

    async def test_only_an_hour_is_kept(self):
        activity = self.activities.add(b"mail")
        sizes = []
        for _ in range(2 * KEPT_SECONDS // STEP_SECONDS):
            activity.succeeded += 1
            self.now += STEP_SECONDS
            activity.end_step(self.now - STEP_SECONDS, self.now)
            sizes.append(len(activity._steps))
        self.assertEqual(sizes[-1], sizes[len(sizes) // 2])
        self.assertEqual(sum(await self.points("succeeded")), KEPT_SECONDS // STEP_SECONDS)

    async def test_deleted_sets_make_room_for_others(self):
        for module in timer_activity, timer_charts:
            self.patch(module, "CHARTED_SETS_MAX", 2)
        for name in b"gone", b"also gone":
            self.activities.add(name).succeeded = 1
        await self.store(timer_keys("mail", "a", -5))
        response = await self.request("GET", "/timers/mail/chart")
        self.assertIn(b"only 2 sets", response.body)
        await self.step()
        self.assertEqual(list(self.activities.sets), [b"mail"])

    async def test_an_unknown_set_is_not_found(self):
        self.assertEqual((await self.request("GET", "/timers/mial/chart")).code, 404)
