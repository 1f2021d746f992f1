"""``cancel_many`` and ``trigger``, which take effect immediately."""

from contextlib import suppress
from unittest import mock

from django.db import transaction
from django.test import TestCase

from tests.integrations.django.project.jobs import reminders
from tests.integrations.django.project.outbox_support import (
    OutboxTestCase,
    commit,
    not_relayed,
    relay,
    stored,
)
from tests.integrations.sqlalchemy.outbox_support import full_cluster
from uring.integrations.django.testing import UringMixin
from uring.integrations.sql.outbox import Outbox


class CancelManyTests(OutboxTestCase):
    def test_committed_timers_in_the_outbox_are_cancelled(self):
        with not_relayed():
            reminders.set_many({"a/1": {"after": 60}, "b": {"after": 60}})
        self.assertEqual(reminders.cancel_many(prefix="a/"), 1)
        relay()
        self.assertEqual(stored(), {"b": None})

    def test_state_selects_among_the_timers_of_the_open_transaction(self):
        with transaction.atomic():
            reminders.set_many({"due": {"after": 0}, "future": {"after": 60}})
            self.assertEqual(reminders.cancel_many(state="due"), 1)
        self.assertEqual(stored(), {"future": None})
        self.assertEqual(reminders.list(state="due"), [])

    def test_open_transaction_does_not_relay_its_own_timers(self):
        reminders.set("a/old", after=60)
        with suppress(KeyError), transaction.atomic():
            reminders.set("a/new", after=60, concurrency_key="x")
            self.assertEqual(reminders.cancel_many(prefix="a/", concurrency_key="y"), 0)
            raise KeyError
        self.assertEqual(stored(), {"a/old": None})

    def test_full_cluster_cancels_the_timers_that_it_has_refused(self):
        with not_relayed():
            reminders.set_many({"a/1": {"after": 60}, "b": {"after": 60}})
        with full_cluster():
            self.assertEqual(reminders.cancel_many(prefix="a/"), 1)
        relay()
        self.assertEqual(stored(), {"b": None})


class TriggerTests(OutboxTestCase):
    def test_committed_timer_in_the_outbox_is_triggered(self):
        with not_relayed():
            reminders.set("a", after=3600)
        with transaction.atomic():
            self.assertTrue(reminders.trigger("a"))


class OwnChanges:
    """A TestCase must show what happens in production."""

    def test_cancel_many_cancels_the_timers_of_its_own_transaction(self):
        with transaction.atomic():
            reminders.set_many({"a/1": {"after": 60}, "b": {"after": 60}})
            self.assertEqual(reminders.cancel_many("a/"), 1)
        self.apply_timer_changes()
        self.assertEqual(stored(), {"b": None})

    def test_trigger_does_not_send_a_change_that_is_rolled_back(self):
        with suppress(KeyError), transaction.atomic():
            reminders.set("a", after=60)
            self.assertFalse(reminders.trigger("a"))
            raise KeyError
        self.apply_timer_changes()
        self.assertEqual(stored(), {})


class OwnChangesInProductionTests(OwnChanges, OutboxTestCase):
    def test_failure_of_the_relay_hook_is_logged(self):
        with (
            mock.patch.object(Outbox, "after_commit", side_effect=OSError),
            self.assertLogs("django.db.backends.base", "ERROR"),
        ):
            commit(reminders.set, "a", after=60)


class OwnChangesInTestCaseTests(OwnChanges, UringMixin, TestCase):
    databases = {"default", "other"}
