"""``celery beat -S uring.database`` while another transaction has saved a periodic task."""

from collections import Counter

from django.db import transaction
from django_celery_beat.models import IntervalSchedule, PeriodicTask, PeriodicTasks

from tests.integrations.django.project.beat_support import (
    DatabaseBeatTestCase,
    add_one_off,
    add_row,
    problems,
    row,
)
from tests.support.waiting import wait_until
from uring.integrations.django import client


def add_frequent_row(name):
    interval = IntervalSchedule.objects.create(every=100_000, period="microseconds")
    return PeriodicTask.objects.create(name=name, task=name, interval=interval)


class LockedRowTests(DatabaseBeatTestCase):
    def saving(self, name):
        def save():
            with transaction.atomic():
                row(name).save()
                yield

        return self.meanwhile(save)

    def count(self, name):
        return Counter(task for task, _ in self.sent)[name]

    def wait_for_more(self, name):
        before = self.count(name)
        wait_until(lambda: self.count(name) > before + 2)

    def test_all_tasks_continue_and_are_recorded_after_the_commit(self):
        add_frequent_row("locked")
        add_frequent_row("other")
        with self.saving("locked"):
            beat = self.start(uring_ttl=1)
            self.wait_for_more("locked")
            self.wait_for_more("other")
            wait_until(lambda: "cannot update the row" in problems())
        wait_until(lambda: client.health() and not list(client.keys("schedules/beats/unrecorded/")))
        beat.close()
        self.assertEqual(len(set(self.sent)), len(self.sent))
        self.assertGreater(row("locked").total_run_count, 2)

    def test_failover_repeats_no_task_of_a_locked_row(self):
        add_row("locked")
        add_one_off("once")
        add_frequent_row("other")
        with self.saving("locked"):
            first = self.start()
            self.wait_for_more("other")
            self.start()
            first.close()
            self.wait_for_more("other")
        wait_until(lambda: row("locked").total_run_count and not row("once").enabled)
        self.assertEqual((self.count("locked"), self.count("once")), (1, 1))

    def test_locked_one_off_task_is_sent_once_and_disabled_after_the_commit(self):
        add_one_off("once")
        add_frequent_row("other")
        with self.saving("once"):
            self.start()
            self.wait_for_more("other")
        wait_until(lambda: not row("once").enabled)
        self.assertEqual(self.count("once"), 1)

    def test_run_of_a_row_that_was_deleted_meanwhile_is_forgotten(self):
        def delete():
            with transaction.atomic():
                PeriodicTask.objects.all().delete()
                PeriodicTasks.update_changed()
                yield

        add_row("a")
        with self.meanwhile(delete):
            self.start()
            wait_until(lambda: list(client.keys("schedules/beats/unrecorded/")))
        wait_until(lambda: not list(client.keys("schedules/beats/unrecorded/")))

    def test_beat_schedule_is_written_after_the_commit_and_delays_no_task(self):
        add_frequent_row("other")
        with self.saving("other"):
            self.start(beat_schedule={"new": {"task": "new", "schedule": 3600}})
            self.wait_for_more("other")
        wait_until(PeriodicTask.objects.filter(name="new").exists)
