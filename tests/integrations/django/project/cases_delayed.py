"""Celery's delayed tasks in transactions."""

import os
from contextlib import suppress
from unittest import mock

from celery import Celery
from django.core.exceptions import ImproperlyConfigured
from django.db import connection, transaction
from django.test import TestCase, override_settings

from tests.integrations.celery.support import World
from tests.integrations.django.project.support import ThreadsTestCase
from tests.support.waiting import wait_until
from uring.integrations.celery import Scheduler, cancel_later, send_later
from uring.integrations.django import backlog, client
from uring.integrations.django.testing import UringMixin


def waiting(timers="celery.shop.delayed-tasks"):
    return [each.name for each in client.timers(timers).list()]


class DelayedTests(ThreadsTestCase):
    def change_in_transactions(self, app, **options):
        """Return the greatest size of the outbox."""
        send_later(app.signature("remind"), name="old", after=3600)
        with suppress(ZeroDivisionError), transaction.atomic():
            send_later(app.signature("remind"), name="rolled back", after=3600, **options)
            raise ZeroDivisionError
        with transaction.atomic():
            send_later(app.signature("remind"), name="new", after=3600, **options)
            cancel_later(app, "old", **options)
            self.assertEqual(waiting(), ["old"])
            with connection.cursor() as cursor:
                cursor.execute("SELECT count(*) FROM uring_outbox")
                (size,) = cursor.fetchone()
        wait_until(lambda: waiting() == ["new"])
        return size

    def test_changes_commit_through_the_outbox(self):
        self.assertEqual(self.change_in_transactions(World().app({})), 2)

    def test_unless_waiting_keeps_a_waiting_task_through_the_outbox(self):
        task = World().app({}).signature("remind")
        task_id = send_later(task, name="a", after=3600)
        with transaction.atomic():
            for name in "ab":
                self.assertIsNone(send_later(task, name=name, after=60, replace="unless_waiting"))
        wait_until(lambda: "b" in waiting())
        self.assertEqual(client.timers("celery.shop.delayed-tasks").get("a").data["id"], task_id)

    def test_settings_of_celery_for_the_same_cluster_use_the_outbox(self):
        endpoints = os.environ["URING_ENDPOINTS"]
        with override_settings(URING={"ENDPOINTS": endpoints}):
            app = World().app({}, uring_endpoints=endpoints)
            self.assertEqual(self.change_in_transactions(app), 2)

    def test_changes_for_another_cluster_need_outbox_false(self):
        app = World().app({}, uring_endpoints=os.environ["URING_ENDPOINTS"])
        with transaction.atomic(), self.assertRaisesRegex(ImproperlyConfigured, "setting URING"):
            send_later(app.signature("remind"), name="refused", after=3600)
        self.assertEqual(self.change_in_transactions(app, outbox=False), 0)

    def test_outbox_false_leaves_the_outbox_empty(self):
        self.assertEqual(self.change_in_transactions(World().app({}), outbox=False), 0)

    def test_beat_relays_and_sends_a_task_whose_process_died_after_the_commit(self):
        world = World()
        app = world.app({})
        with override_settings(URING={"PREFIX": "staging."}):
            send_later(app.signature("later"), name="later", after=3600)
            with transaction.atomic():
                task_id = send_later(app.signature("remind"), name="now", after=0)
                connection.run_on_commit.clear()
            self.assertEqual(backlog().size, 1)
            beat = Scheduler(app)
            try:
                beat.tick()
                wait_until(
                    lambda: waiting("staging.celery.shop.delayed-tasks") == ["later"] and world.sent
                )
            finally:
                beat.close()
                client.close()
        self.assertEqual([(each.task, each.id) for each in world.sent], [("remind", task_id)])

    def test_beat_skips_a_task_whose_cancellation_is_still_in_the_outbox(self):
        world = World()
        app = world.app({})
        for name in "cancelled", "kept":
            send_later(app.signature(name), name=name, after=0)
        with transaction.atomic():
            cancel_later(app, "cancelled")
            connection.run_on_commit.clear()
        beat = Scheduler(app)
        try:
            with mock.patch("uring.integrations.django.start_relay"):
                beat.tick()
                wait_until(lambda: not waiting())
        finally:
            beat.close()
            client.close()
        self.assertEqual([each.task for each in world.sent], ["kept"])


def eager_task(calls):
    app = Celery("shop", broker="memory://", set_as_current=False, fixups=())
    app.conf.task_always_eager = True

    @app.task(name="remind", shared=False)
    def remind(again):
        calls.append(connection.in_atomic_block)
        if again:
            send_later(remind.s(False), name="again", after=60)

    return remind


class EagerTests(UringMixin, TestCase):
    def test_advance_runs_tasks_in_the_transaction_of_the_test(self):
        calls = []
        send_later(eager_task(calls).s(True), name="a", after=60)
        self.advance(60)
        self.assertEqual(calls, [True])
        self.advance(60)
        self.assertEqual(calls, [True, True])


class EagerWithoutNodeTests(TestCase):
    def test_task_runs_at_the_commit(self):
        calls = []
        with self.captureOnCommitCallbacks(execute=True):
            send_later(eager_task(calls).s(False), name="a", after=60)
            self.assertEqual(calls, [])
        self.assertEqual(len(calls), 1)
