"""``cancel_many`` and ``trigger``, which take effect immediately."""

from contextlib import nullcontext, suppress
from unittest import mock

from django.db import transaction
from django.db.transaction import TransactionManagementError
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

    def test_cancel_many_is_refused_in_a_transaction_and_works_on_commit(self):
        with self.committing(), transaction.atomic():
            reminders.set_many({"a/1": {"after": 60}, "b": {"after": 60}})
            with self.assertRaisesRegex(TransactionManagementError, "on_commit.*using='default'"):
                reminders.cancel_many("a/")
            transaction.on_commit(lambda: reminders.cancel_many("a/"), using="default")
        self.assertEqual(stored(), {"b": None})

    def test_cancel_many_is_refused_in_a_transaction_of_another_database(self):
        with transaction.atomic("other"):
            self.assertRaisesRegex(TransactionManagementError, "'other'", reminders.cancel_many, "")

    def test_trigger_does_not_send_a_change_that_is_rolled_back(self):
        with suppress(KeyError), transaction.atomic():
            reminders.set("a", after=60)
            self.assertFalse(reminders.trigger("a"))
            raise KeyError
        self.apply_timer_changes()
        self.assertEqual(stored(), {})


class OwnChangesInProductionTests(OwnChanges, OutboxTestCase):
    committing = nullcontext

    def test_failure_of_the_relay_hook_is_logged(self):
        with (
            mock.patch.object(Outbox, "after_commit", side_effect=OSError),
            self.assertLogs("django.db.backends.base", "ERROR"),
        ):
            commit(reminders.set, "a", after=60)


class OwnChangesInTestCaseTests(OwnChanges, UringMixin, TestCase):
    databases = {"default", "other"}

    def committing(self):
        return self.captureOnCommitCallbacks(execute=True)
