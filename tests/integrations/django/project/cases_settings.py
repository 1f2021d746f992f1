"""The settings that change what jobs do: ``URING["PREFIX"]`` and ``USE_TZ``."""

from datetime import UTC, datetime, timedelta

from celery import Celery
from django.test import override_settings

from tests.integrations.django.project.jobs import flags, nightly, remind, reminders
from tests.integrations.django.project.models import Effect, effects
from tests.integrations.django.project.support import DUE, ThreadsTestCase, age_rows, start
from tests.support.waiting import WAIT_SECONDS, wait_until
from uring.integrations.celery import Scheduler
from uring.integrations.django import atomic_lock, client, schedule, timers
from uring.integrations.django.models import Fence
from uring.integrations.django.registry import registry
from uring.integrations.django.testing import run_job


def staging():
    return override_settings(URING={"PREFIX": "staging."})


class PrefixTests(ThreadsTestCase):
    def test_worker_runs_only_the_timers_of_its_environment(self):
        reminders.set("a", after=0, data="production")
        with staging():
            self.assertEqual((reminders.get("a"), reminders.cancel("a")), (None, False))
            start(remind)
            reminders.set("a", after=0, data="staging")
            wait_until(lambda: not reminders.list())
        self.assertEqual((effects(), reminders.get("a").data), (["a staging"], "production"))

    def test_schedule_has_the_prefix(self):
        with staging():
            start(nightly)
            names = [each["name"] for each in wait_until(client.all_schedules)]
        self.assertEqual(names, ["staging.tests.integrations.django.project.jobs.nightly"])

    def test_lock_of_another_environment_is_no_obstacle(self):
        with staging(), client.lock("a"), atomic_lock("a", wait=WAIT_SECONDS) as lock:
            self.assertEqual(lock.name, "staging.a")

    def test_live_settings_follow_the_prefix(self):
        client.put("config/limit", "1")
        client.put("staging.config/limit", "2")
        self.assertEqual(dict(flags), {"limit": 1})
        with staging():
            self.assertEqual(dict(flags), {"limit": 2})
        self.assertEqual(dict(flags), {"limit": 1})

    def test_beat_has_the_prefix(self):
        for given, expected in [(None, "staging.celery/shop/*"), ("own/", "staging.own/*")]:
            app = Celery("shop", set_as_current=False, fixups=(), uring_prefix=given)
            with staging():
                self.assertIn(expected, Scheduler(app, lazy=True).info)

    def test_clean_up_keeps_the_row_of_an_existing_timer(self):
        with staging():
            reminders.set("a", after=3600)
            run_job(remind, "a")
            age_rows()
            run_job(nightly)
        self.assertEqual(Fence.objects.count(), 2)

    def test_prefix_does_not_make_a_name_valid(self):
        with staging():
            self.assertRaises(ValueError, atomic_lock("").__enter__)
            self.assertRaisesRegex(TypeError, "name", timers(17).get, "a")


@override_settings(USE_TZ=False)
class NaiveTimeTests(ThreadsTestCase):
    def test_due_time_is_local_time_in_queries(self):
        @schedule(name="job", every=1)
        def job(run):
            Effect.objects.create(text="", time=run.due)
            return Effect.objects.filter(time__lt=run.due + timedelta(seconds=1)).count(), run.due

        self.addCleanup(registry.jobs.pop)
        self.assertEqual(run_job(job, due=DUE), (1, DUE))
        self.assertEqual(Effect.objects.get().time, datetime(2030, 1, 1, 3))
        self.assertEqual(run_job(job, due=datetime(2030, 1, 1, 3)), (2, DUE))

    def test_naive_time_of_a_timer_is_local_time(self):
        timer = reminders.set("a", at=datetime(2030, 7, 1, 12), zone="UTC")
        self.assertEqual(timer.due, datetime(2030, 7, 1, 10, tzinfo=UTC))

    @override_settings(USE_TZ=True)
    def test_naive_time_is_refused_with_time_zones(self):
        self.assertRaisesRegex(ValueError, "zone", reminders.set, "a", at=datetime(2030, 7, 1))
