"""Refusals, deadlines, probes and Sentry, for which a beat must behave as Celery's own does."""

import tempfile
from pathlib import Path
from threading import Event, Thread
from unittest import mock

import sentry_sdk
from celery import Celery, Task, beat
from celery.schedules import BaseSchedule, crontab
from kombu.exceptions import EncodeError, OperationalError
from kombu.transport import memory
from sentry_sdk.integrations.celery import CeleryIntegration
from sentry_sdk.integrations.celery.beat import _wrap_beat_scheduler

from tests.integrations.celery.support import NAME, BeatTestCase, refuse
from tests.selection import slow
from uring.integrations.celery import Scheduler, scheduler_thread


@slow
class RefusalTests(BeatTestCase):
    def attempts(self, apply_async):
        """Return the IDs with which beat calls ``apply_async`` before the entry is due again."""
        calls = []

        class Guarded(Task):
            name = "a"

            def apply_async(self, *args, task_id, **options):
                calls.append(task_id)
                apply_async(self.app)

        app = self.world.app({"a": {"schedule": 60}})
        app.register_task(Guarded())
        self.guarded = self.start(app)
        self.run_for(80, self.guarded)
        return calls

    def raising(self, error):
        def apply_async(app):
            raise error

        return apply_async

    def test_refusal_is_recorded_and_not_retried(self):
        self.assertEqual(len(self.attempts(self.raising(FileExistsError("queued")))), 1)
        self.assertIn("queued", self.listed()[NAME]["last"]["error"])

    def test_refusal_is_reported_until_the_task_is_sent(self):
        self.attempts(mock.Mock(side_effect=[FileExistsError("queued"), None]))
        health = self.guarded._configuration.client.health
        self.assertIn("queued", " ".join(health().problems))
        self.run_for(60, self.guarded)
        self.assertEqual(health().problems, [])

    def test_arguments_that_cannot_be_encoded_are_not_retried(self):
        def apply_async(app):
            app.after_sending = lambda: self.raising(EncodeError())(app)
            app.send_task("a")

        self.assertEqual(len(self.attempts(apply_async)), 1)

    def test_unknown_queue_is_not_retried(self):
        def apply_async(app):
            app.conf.task_create_missing_queues = False
            Celery.send_task(app, "a", queue="mial")

        self.assertEqual(len(self.attempts(apply_async)), 1)

    def test_any_error_of_the_transport_is_retried(self):
        with mock.patch.object(memory.Channel, "_put", side_effect=KeyError("connection")):
            self.assertEqual(len(self.attempts(lambda app: Celery.send_task(app, "a"))), 3)

    def test_outage_of_a_server_is_retried(self):
        calls = self.attempts(self.raising(OperationalError()))
        self.assertEqual(calls, calls[:1] * 3)

    def test_wrapped_error_of_the_broker_is_retried(self):
        def apply_async(app):
            app.after_sending = refuse
            try:
                app.send_task("a")
            except OSError as error:
                raise RuntimeError from error

        self.assertEqual(len(self.attempts(apply_async)), 3)


@slow
class DeadlineTests(BeatTestCase):
    def sent_after_outage(self, schedule, seconds):
        """The broker fails when the entry is due, after 30 s, and is back ``seconds`` later."""
        beat = self.beat({"a": schedule}, beat_cron_starting_deadline=20)
        beat.app.after_sending = refuse
        self.run_for(30, beat, step=30)
        self.world.sent.clear()
        del beat.app.after_sending
        self.run_for(seconds, beat, step=seconds)
        return beat

    def test_retry_within_the_deadline_is_sent(self):
        self.sent_after_outage(crontab(), 10)
        self.assertEqual(self.world.tasks(), [("a", 40)])

    def test_late_retry_is_dropped(self):
        beat = self.sent_after_outage(crontab(), 25)
        self.assertIn("beat_cron_starting_deadline", self.listed()[NAME]["last"]["error"])
        self.run_for(35, beat, step=5)
        self.assertEqual(self.world.tasks(), [("a", 90)])

    def test_late_retry_is_sent_for_a_newer_time(self):
        self.sent_after_outage(crontab(), 60)
        self.assertEqual(self.world.tasks(), [("a", 90)])

    def test_triggered_task_has_no_deadline(self):
        beat = self.beat({"a": crontab(0, 3)}, beat_cron_starting_deadline=20)
        self.client.schedule(NAME).trigger()
        self.run_for(60, beat, step=60)
        self.assertEqual(self.world.tasks(), [("a", 60)])

    def test_interval_has_no_deadline(self):
        self.sent_after_outage(30, 22)
        self.assertEqual(self.world.tasks(), [("a", 52)])

    def test_time_missed_without_a_beat_is_sent_only_within_the_deadline(self):
        for seconds in (0, 55, 105):
            self.world.advance(seconds)
            self.beat({"a": crontab()}, beat_cron_starting_deadline=20).close()
        self.assertEqual(self.world.tasks(), [("a", 160)])


class RecoveryTests(BeatTestCase):
    @slow
    def test_schedule_that_has_raised_is_asked_again_with_backoff(self):
        asked, world = [], self.world

        class Flaky(BaseSchedule):
            def is_due(self, last_run_at):
                asked.append(world.now)
                if len(asked) <= 3:
                    raise OperationalError
                return True, 3600

        self.run_for(8, self.beat({"a": Flaky()}), step=1)
        self.assertEqual(self.world.tasks(), [("a", 7)])


class ProbeTests(BeatTestCase):
    @slow
    def test_tick_does_not_return_while_the_broker_hangs(self):
        """Celery answers pings for as long as ticks return."""
        beat, continues = self.beat({"a": 60}), Event()
        self.addCleanup(continues.set)
        beat.app.after_sending = continues.wait
        self.patch(scheduler_thread, "TICK_SECONDS", 0.01)
        self.world.advance(60)
        ticks = []

        def tick():
            while not continues.is_set():
                ticks.append(beat.tick())

        ticking = Thread(target=tick)
        ticking.start()
        self.until(lambda: self.world.sent)
        before = len(ticks)
        ticking.join(0.2)
        during = len(ticks) - before
        continues.set()
        ticking.join()
        self.assertLessEqual(during, 1)  # one may have been returning already

    @slow
    def test_tick_returns_while_the_cluster_is_down(self):
        beat = self.beat({"a": 60}, uring_ttl=600)
        self.patch(scheduler_thread, "TICK_SECONDS", 0.01)
        with self.node.unreachable():
            self.world.advance(60)
            self.assertGreater(min(beat.tick() for _ in range(3)), 0)

    def test_sync_touches_the_schedule_file_if_it_can(self):
        folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        for path in (folder / "celerybeat-schedule", folder / "missing" / "file"):
            Scheduler(self.world.app({}), schedule_filename=str(path)).sync()
        self.assertEqual([each.name for each in folder.iterdir()], ["celerybeat-schedule"])


class SentryTests(BeatTestCase):
    @slow
    def test_each_task_opens_one_check_in(self):
        """This installs only Sentry's wrapper of beat: its other patches cannot be undone."""
        check_ins = []

        class Transport(sentry_sdk.transport.Transport):
            def capture_envelope(self, envelope):
                check_ins.extend(each.payload.json for each in envelope.items)

        sentry = sentry_sdk.Client(
            "http://key@127.0.0.1:1/1", transport=Transport, default_integrations=False
        )
        self.addCleanup(sentry.close)
        integration = CeleryIntegration.__new__(CeleryIntegration)
        integration.monitor_beat_tasks, integration.exclude_beat_tasks = True, None
        sentry.integrations[CeleryIntegration.identifier] = integration
        self.patch(sentry_sdk.get_global_scope(), "client", sentry)
        self.patch(beat.Scheduler, "apply_entry", _wrap_beat_scheduler(beat.Scheduler.apply_entry))
        self.run_for(120, self.beat({"a": 60}), self.beat({"a": 60}), step=60)
        opened = [(each["monitor_slug"], each["status"]) for each in check_ins]
        self.assertEqual(opened, [("a", "in_progress")] * 2)
