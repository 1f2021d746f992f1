"""``celery beat -S uring.database``, with a list in place of a broker."""

import time
from datetime import timedelta
from threading import Event
from unittest import mock

from django.db import OperationalError, connection
from django.db.models.functions import Now
from django.db.models.sql import Query
from django.test.utils import CaptureQueriesContext
from django.utils import timezone
from django.utils.module_loading import import_string
from django_celery_beat.models import ClockedSchedule, PeriodicTask, PeriodicTasks
from django_celery_beat.utils import is_database_scheduler
from kombu.utils import symbol_by_name

from tests.integrations.django.project.beat_support import (
    DatabaseBeatTestCase,
    add_one_off,
    add_row,
    create_app,
    problems,
    row,
)
from tests.support.waiting import WAIT_SECONDS, wait_until
from uring.client.jobs.clock import JobClock
from uring.errors import TooManyFailures, Unauthorized
from uring.integrations.celery.database import DatabaseScheduler, election, recorder, scheduler
from uring.integrations.celery.database.rows import LastRun, OutdatedEntry, RowEntry, install
from uring.integrations.django import client


class DatabaseBeatTests(DatabaseBeatTestCase):
    def test_admin_recognizes_the_scheduler(self):
        self.assertTrue(is_database_scheduler("uring.database"))

    def test_short_name_is_the_class_after_its_module_is_imported(self):
        self.assertIs(symbol_by_name("uring.database:DatabaseScheduler"), DatabaseScheduler)
        self.assertIs(import_string("uring.database.DatabaseScheduler"), DatabaseScheduler)
        self.assertIs(symbol_by_name("uring.database"), DatabaseScheduler)
        self.assertIs(__import__("uring.database").database.DatabaseScheduler, DatabaseScheduler)

    def test_task_that_is_disabled_and_enabled_is_not_sent_out_of_turn(self):
        def disable(name):
            PeriodicTask.objects.filter(name=name).update(enabled=False, last_run_at=None)

        names = ["after the send", "during the send"]
        for name in names:
            add_row(name)
        PeriodicTask.objects.update(date_changed=timezone.now() - timedelta(days=30))
        self.start(lambda name: name == "during the send" and disable(name))
        self.names()
        disable("after the send")
        PeriodicTask.objects.update(enabled=True)
        PeriodicTasks.update_changed()
        self.assertEqual(sorted(self.names()), names)

    def test_one_off_task_is_disabled_by_a_save_with_update_fields(self):
        entry = RowEntry(add_one_off("a"), create_app())
        entry.model.enabled = False
        entry.model.save(update_fields=["enabled"])
        entry.save_disabled()
        self.assertFalse(row("a").enabled)

    def test_late_record_does_not_use_up_a_one_off_task_that_has_finished(self):
        late = RowEntry(add_one_off("a"), create_app())
        PeriodicTask.objects.update(enabled=False)
        late.save_run(LastRun(timezone.now(), 1))
        self.assertEqual(row("a").total_run_count, 0)

    def test_load_builds_no_query_for_each_row(self):
        def count_queries():
            beat = DatabaseScheduler(create_app())
            with (
                mock.patch.object(Query, "clone", autospec=True, side_effect=Query.clone) as clone,
                CaptureQueriesContext(connection) as queries,
            ):
                beat.all_as_schedule()
            return len(queries), clone.call_count

        add_row("first")
        expected = count_queries()
        for number in range(10):
            add_row(str(number))
        self.assertEqual(count_queries(), expected)

    def test_load_that_takes_longer_than_the_ttl_leads_to_tasks(self):
        def load_slowly(beat):
            time.sleep(1.2)
            return original(beat)

        def supervise():
            beat.tick()
            return len(self.sent) == 2

        original = DatabaseScheduler.all_as_schedule
        add_row("a")
        with mock.patch.object(DatabaseScheduler, "all_as_schedule", load_slowly):
            beat = self.start(uring_ttl=1)
            add_row("b")
            wait_until(supervise)

    def test_refused_task_is_tried_once_and_reported_until_its_row_is_edited(self):
        app = create_app(task_create_missing_queues=False)
        app.send_task = mock.Mock(wraps=app.send_task)
        add_row("a", queue="mial")
        beat = DatabaseScheduler(app)
        self.addCleanup(beat.close)
        beat.tick()
        self.names()
        self.names()
        self.assertEqual([each.args[0] for each in app.send_task.call_args_list].count("a"), 1)
        self.assertIn("'a': SchedulingError", problems())
        row("a").save()
        wait_until(client.health)

    def test_beat_exits_when_a_node_throttles_its_fixed_token(self):
        beat = DatabaseScheduler(create_app())
        self.addCleanup(beat.close)
        refusal = TooManyFailures("too many invalid tokens")
        with (
            mock.patch.object(JobClock, "compare", side_effect=refusal),
            self.assertRaises(Unauthorized),
        ):
            wait_until(lambda: not beat.tick())

    def test_beat_that_cannot_become_active_says_so(self):
        beat = DatabaseScheduler(create_app())
        self.addCleanup(beat.close)
        with mock.patch.object(PeriodicTasks, "last_change", side_effect=OperationalError("gone")):
            beat.tick()
            wait_until(lambda: "cannot become active: OperationalError: gone" in problems())
            wait_until(lambda: list(client.keys("problems/")))
        with mock.patch.object(election, "RECOVERY_SECONDS", 0):
            wait_until(lambda: beat.tick() and client.health())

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
        self.assertIn("'bad'", problems())

    def test_entry_that_overestimates_its_delay_is_asked_again(self):
        self.enterContext(mock.patch.object(scheduler, "ASK_SECONDS", 0.05))
        add_row("a")
        with mock.patch.object(RowEntry, "is_due", return_value=(False, 3600)) as is_due:
            self.start()
            wait_until(lambda: is_due.call_count > 2)
        wait_until(lambda: self.sent)

    def test_invalid_entry_of_beat_schedule_is_reported(self):
        self.start(beat_schedule={"bad": {"task": "bad"}})
        self.assertIn("beat_schedule entry 'bad'", problems())

    def test_standby_writes_beat_schedule_when_it_starts_and_not_when_it_takes_over(self):
        entries = {name: {"task": name, "schedule": 3600} for name in ("deleted", "edited")}
        first = self.start()
        self.start(beat_schedule=entries)
        row("deleted").delete()
        PeriodicTask.objects.filter(name="edited").update(args="[1]")
        first.close()
        self.names()
        self.assertFalse(PeriodicTask.objects.filter(name="deleted"))
        self.assertEqual(row("edited").args, "[1]")

    def test_restart_does_not_postpone_an_entry_that_has_never_run(self):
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
        first = self.start()
        self.start()
        with mock.patch.object(RowEntry, "save_run", side_effect=OperationalError):
            add_row("a")
            wait_until(lambda: self.sent)
            first.close()
        wait_until(lambda: row("a").total_run_count)
        self.assertEqual(self.names(), ["a"])

    def test_run_of_a_disabled_row_is_recorded_without_another_reload(self):
        def disable(name):
            PeriodicTask.objects.update(enabled=False)
            PeriodicTasks.update_changed()

        add_row("a")
        with (
            mock.patch.object(RowEntry, "save_run", side_effect=OperationalError),
            mock.patch.object(recorder, "save_run", side_effect=OperationalError) as retry,
        ):
            self.start(disable)
            wait_until(lambda: retry.called)
        wait_until(lambda: row("a").total_run_count)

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

    def test_row_with_a_time_from_the_databases_clock_is_sent(self):
        # On SQLite, Now() stores a text that no filter on a datetime matches.
        add_one_off("a")
        PeriodicTask.objects.update(last_run_at=Now(), date_changed=Now())
        self.start()
        self.assertEqual(self.names(), ["a"])
        wait_until(lambda: not row("a").enabled)

    def test_row_that_a_replica_keeps_returning_outdated_is_reported(self):
        add_row("a")
        replica = [row("a")]
        PeriodicTask.objects.update(total_run_count=1)
        with mock.patch.object(DatabaseScheduler, "enabled_models", lambda _: replica, create=True):
            self.start(uring_ttl=1)
            wait_until(lambda: "'a': OutdatedEntry" in problems())
        self.assertEqual(self.names(), ["a"])
        wait_until(client.health)

    def test_beat_that_hangs_is_replaced_and_overwrites_nothing(self):
        resume = Event()
        first = self.start(lambda name: resume.wait(WAIT_SECONDS), uring_ttl=2)
        self.addCleanup(resume.set)
        self.start()
        add_row("a")
        wait_until(lambda: self.sent)
        self.in_thread(lambda: wait_until(lambda: first.tick() and resume.is_set()))
        recorded = wait_until(lambda: row("a").total_run_count and row("a"))
        wait_until(lambda: "hangs" in problems())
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
            self.assertRaises(OutdatedEntry, entry.save_disabled)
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
