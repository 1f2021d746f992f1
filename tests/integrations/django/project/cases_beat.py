"""Celery's beat in a project that also has django-celery-beat."""

import logging
from threading import Event
from unittest import mock

from celery.schedules import BaseSchedule
from django.db import connection
from django_celery_beat.models import IntervalSchedule, PeriodicTask

from tests.integrations.celery.support import World
from tests.integrations.django.project.models import effects
from tests.integrations.django.project.support import ThreadsTestCase
from tests.support.waiting import wait_until
from uring.integrations.celery import Scheduler, django_project


def add_row(name, enabled=True):
    interval = IntervalSchedule.objects.create(every=1, period="days")
    PeriodicTask.objects.create(name=name, task=name, interval=interval, enabled=enabled)


class BeatTests(ThreadsTestCase):
    def beat(self, world, **schedules):
        beat = Scheduler(world.app({name: {"schedule": it} for name, it in schedules.items()}))
        self.addCleanup(beat.close)
        return beat

    def test_lost_connection_is_replaced(self):
        class Querying(BaseSchedule):
            def is_due(self, last_run_at):
                effects()
                connection.connection.close()  # Django learns of it only at the next query
                return True, 60

        world = World()
        beat = self.beat(world, a=Querying())
        wait_until(lambda: (beat.tick(), world.advance(60)) and len(world.sent) >= 3)

    def test_warning_names_ignored_entries_also_if_added_later(self):
        add_row("from the admin")
        add_row("disabled", enabled=False)
        with (
            mock.patch.object(django_project, "CHECK_SECONDS", 0.05),
            self.assertLogs("celery.beat", logging.WARNING) as logs,
        ):
            self.beat(World(), disabled=60).tick()
            wait_until(lambda: logs.output)
            add_row("later")
            wait_until(lambda: logs.output[1:])
        self.assertRegex(logs.output[0], r"Not sent.*: from the admin\. Disabled.*: disabled\.")
        self.assertIn("from the admin, later.", logs.output[1])

    def test_rows_that_agree_cause_no_warning(self):
        add_row("both")
        add_row("celery.backend_cleanup")
        add_row("neither", enabled=False)
        stopped = Event()
        stopped.set()
        with self.assertNoLogs("celery.beat"):
            django_project.warn_of_database_entries({"both"}, stopped)
