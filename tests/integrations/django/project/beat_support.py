"""Runs ``celery beat -S uring.database`` with a list in place of a broker."""

import logging
from datetime import timedelta
from unittest import mock

from celery import Celery
from django.utils import timezone
from django_celery_beat.models import ClockedSchedule, IntervalSchedule, PeriodicTask

from tests.integrations.django.project.support import ThreadsTestCase
from tests.support.waiting import wait_until
from uring.integrations.celery.database import DatabaseScheduler, election, installer, scheduler
from uring.integrations.django import client

ELECTION = "schedules/beats/election/celery/shop"


def add_row(name, days_ago=3, **fields):
    """The row is daily, and by default has missed two times."""
    if "clocked" not in fields:
        fields["interval"] = IntervalSchedule.objects.get_or_create(every=1, period="days")[0]
    last = None if days_ago is None else timezone.now() - timedelta(days=days_ago)
    return PeriodicTask.objects.create(name=name, task=name, last_run_at=last, **fields)


def add_one_off(name):
    clocked = ClockedSchedule.objects.create(clocked_time=timezone.now())
    return add_row(name, None, clocked=clocked, one_off=True)


def problems():
    return " ".join(client.health().problems)


def row(name):
    return PeriodicTask.objects.get(name=name)


def create_app(**settings):
    app = Celery("shop", broker="memory://", set_as_current=False, fixups=())
    app.conf.update(result_expires=None, beat_max_loop_interval=0.05, **settings)
    return app


class DatabaseBeatTestCase(ThreadsTestCase):
    def setUp(self):
        super().setUp()
        self.sent = []
        for module in (election, installer, scheduler):
            self.enterContext(mock.patch.object(module, "RETRY_SECONDS", 0.05))
        for name in ("celery.beat", "uring.client"):
            self.enterContext(mock.patch.object(logging.getLogger(name), "disabled", True))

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
