"""``celery beat -S uring.database``, with a list in place of a broker."""

import logging
from datetime import timedelta
from threading import Event
from unittest import mock

from celery import Celery
from django.db import OperationalError
from django.utils import timezone
from django_celery_beat.models import ClockedSchedule, IntervalSchedule, PeriodicTask
from django_celery_beat.utils import is_database_scheduler

from tests.integrations.django.project.support import ThreadsTestCase
from tests.support.waiting import WAIT_SECONDS, wait_until
from uring.client.jobs.clock import JobClock
from uring.integrations.celery.database import DatabaseScheduler, election, scheduler
from uring.integrations.celery.database.rows import RowEntry, install
from uring.integrations.django import client

ELECTION = "schedules/beats/election/celery/shop"


def add_row(name, days_ago=3, **fields):
    """The row is daily, and by default has missed two times."""
    if "clocked" not in fields:
        fields["interval"] = IntervalSchedule.objects.get_or_create(every=1, period="days")[0]
    last = None if days_ago is None else timezone.now() - timedelta(days=days_ago)
    return PeriodicTask.objects.create(name=name, task=name, last_run_at=last, **fields)


def row(name):
    return PeriodicTask.objects.get(name=name)


def create_app(**settings):
    app = Celery("shop", broker="memory://", set_as_current=False, fixups=())
    app.conf.update(result_expires=None, beat_max_loop_interval=0.05, **settings)
    return app


class DatabaseBeatTests(ThreadsTestCase):
    def setUp(self):
        super().setUp()
        self.sent = []
        for module in (election, scheduler):
            self.enterContext(mock.patch.object(module, "RETRY_SECONDS", 0.05))
        self.enterContext(mock.patch.object(logging.getLogger("celery.beat"), "disabled", True))

    def start(self, on_send=lambda name: None, **settings):
        """Return a beat that has joined the election."""

        def send_task(name, *arguments, task_id, **options):
            self.sent.append((name, task_id))
            on_send(name)

        app, before = create_app(**settings), self.candidates()
        app.send_task = send_task
        beat = DatabaseScheduler(app)
        self.addCleanup(beat.close)
        beat.tick()
        wait_until(lambda: self.candidates() - before)
        return beat

    def candidates(self):
        return {each.key for each in client.keys(ELECTION)}

    def names(self):
        """Return the tasks that were sent, after the active beat has looked at all rows."""
        marker = add_row(f"marker {PeriodicTask.objects.count()}").name
        wait_until(lambda: row(marker).total_run_count)
        return [name for name, _ in self.sent if not name.startswith("marker")]

    def test_admin_recognizes_the_scheduler(self):
        self.assertTrue(is_database_scheduler("uring.database"))

    def test_each_due_row_is_sent_once_by_two_beats(self):
        add_row("due"), add_row("not due", 0), add_row("disabled", enabled=False)
        add_row("expired", expires=timezone.now())
        clocked = ClockedSchedule.objects.create(clocked_time=timezone.now())
        add_row("one-off", None, clocked=clocked, one_off=True)
        self.start(), self.start()
        self.assertEqual(sorted(self.names()), ["due", "one-off"])
        self.assertEqual(row("due").total_run_count, 1)
        wait_until(lambda: not row("one-off").enabled and not row("expired").enabled)

    def test_one_off_task_that_is_enabled_again_gets_a_new_id(self):
        clocked = ClockedSchedule.objects.create(clocked_time=timezone.now())
        add_row("a", None, clocked=clocked, one_off=True)
        self.start()
        wait_until(lambda: not row("a").enabled)
        again = row("a")
        again.enabled = True
        again.save()
        wait_until(lambda: len(set(self.sent)) == 2)

    def test_invalid_row_does_not_stop_the_others(self):
        add_row("bad", headers="[]"), add_row("good")
        self.start()
        self.assertEqual(self.names(), ["good"])

    def test_standby_writes_nothing_until_it_takes_over(self):
        first = self.start()
        self.start(beat_schedule={"new": {"task": "new", "schedule": 3600}})
        self.names()
        self.assertFalse(PeriodicTask.objects.filter(name="new"))
        first.close()
        wait_until(lambda: PeriodicTask.objects.filter(name="new").exists())

    def test_failover_does_not_postpone_an_entry_that_has_never_run(self):
        beat, fields = DatabaseScheduler(create_app()), {"task": "a", "schedule": 3600}
        install(beat, "a", fields)
        created = row("a").date_changed
        install(beat, "a", fields)
        self.assertEqual(row("a").date_changed, created)
        install(beat, "a", {**fields, "args": [1]})
        self.assertEqual(row("a").args, "[1]")

    def test_failed_send_is_retried_with_the_same_id_and_delays_no_other_row(self):
        def fail(name):
            if name == "a" and not is_back.is_set():
                raise ConnectionError

        is_back = Event()
        add_row("a")
        self.start(fail)
        wait_until(lambda: self.names().count("a") > 1)
        self.assertEqual(row("a").total_run_count, 0)
        is_back.set()
        wait_until(lambda: row("a").total_run_count)
        self.assertEqual(len({each for each in self.sent if each[0] == "a"}), 1)

    def test_task_that_cannot_be_recorded_is_not_sent_again_by_the_next_beat(self):
        def record_run(entry, at):
            if entry.app is first.app:
                raise OperationalError
            return original(entry, at)

        original, first = RowEntry.record_run, self.start()
        self.start()
        with mock.patch.object(RowEntry, "record_run", record_run):
            add_row("a")
            wait_until(lambda: row("a").total_run_count)
        self.assertEqual(self.names(), ["a"])

    def test_stale_save_of_a_row_causes_no_duplicate(self):
        stale = add_row("a")
        self.start()
        wait_until(lambda: row("a").total_run_count)
        stale.save()
        wait_until(lambda: row("a").total_run_count)
        self.assertEqual(self.names(), ["a"])

    def test_row_that_has_changed_unnoticed_is_not_sent(self):
        def change_other(name):
            other = "b" if name == "a" else "a"
            PeriodicTask.objects.filter(name=other).update(last_run_at=timezone.now())

        add_row("a"), add_row("b")
        self.start(lambda name: name in "ab" and change_other(name))
        wait_until(lambda: self.sent)
        self.assertEqual(len(self.names()), 1)

    def test_beat_that_hangs_is_replaced_and_overwrites_nothing(self):
        resume = Event()
        first = self.start(lambda name: resume.wait(WAIT_SECONDS), uring_ttl=2)
        self.addCleanup(resume.set)
        self.start()
        add_row("a")
        wait_until(lambda: self.sent)
        self.in_thread(lambda: wait_until(lambda: first.tick() and resume.is_set()))
        recorded = wait_until(lambda: row("a").total_run_count and row("a"))
        resume.set()
        wait_until(lambda: len(self.candidates()) == 2)
        self.assertEqual(self.sent, [self.sent[0]] * 2)
        self.assertEqual(row("a").last_run_at, recorded.last_run_at)

    def test_stale_entry_neither_undoes_a_change_nor_restores_a_deleted_row(self):
        entries = [RowEntry(add_row(name, expires=timezone.now()), create_app()) for name in "ab"]
        extended = row("a")
        extended.expires = None
        extended.save()
        row("b").delete()
        for entry in entries:
            entry.is_due()
        rows = PeriodicTask.objects.values_list("name", "enabled", "expires")
        self.assertEqual(list(rows), [("a", True, None)])

    def test_beat_with_a_wrong_clock_resigns_until_it_is_corrected(self):
        self.start()
        with mock.patch.object(JobClock, "is_wrong", return_value=True):
            wait_until(lambda: not self.candidates())
        wait_until(self.candidates)

    def test_only_the_active_beat_runs_the_heartbeat(self):
        def processes():
            return [(each["name"], each["processes"]) for each in client.all_schedules()]

        beats = self.start(), self.start()
        wait_until(lambda: processes() == [("celery/shop/active-beat", 1)])
        for each in beats:
            each.close()
        wait_until(lambda: processes() == [("celery/shop/active-beat", 0)])
