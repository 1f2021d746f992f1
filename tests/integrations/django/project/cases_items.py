"""Items that commit with a transaction, and their handlers."""

from contextlib import suppress
from dataclasses import dataclass
from queue import SimpleQueue
from unittest import mock
from uuid import UUID

from django.core.exceptions import ImproperlyConfigured
from django.core.management import call_command
from django.db import IntegrityError, transaction
from django.test import TestCase, override_settings

from tests.integrations.django.project.jobs import reminders
from tests.integrations.django.project.models import Effect, effects
from tests.integrations.django.project.outbox_support import (
    OutboxTestCase,
    commit,
    not_relayed,
    stored,
)
from tests.support.waiting import WAIT_SECONDS, wait_until
from uring.client import LockLost
from uring.client.assignments.assignment import Assignment
from uring.errors import NotFound
from uring.integrations.application.item_sets import ItemHandler
from uring.integrations.django import assignments, backlog, client, start_relay
from uring.integrations.django.models import ItemOutbox, Outbox
from uring.integrations.django.project import project
from uring.integrations.django.testing import UringMixin
from uring.integrations.sql.owned_items import LocalItem


def handler_of(function):
    """Return a handler of ``accounts`` that is not registered."""
    return ItemHandler(
        application=project,
        name="accounts",
        function=function,
        using=None,
        item_set=accounts,
        options={},
    )


@dataclass
class Plan:
    seconds: int


accounts = assignments("accounts", count=2)
plans = assignments("plans", data_type=Plan)


@plans.handler
def poll(plan):
    while plan.is_held:
        write(plan, f"{plan.name} {plan.data.seconds}")
        plan.wait_lost(plan.data.seconds)


def write(item, text):
    with item.transaction():
        Effect.objects.create(text=text)


def items():
    return {each.name: each.data for each in accounts.list()}


class ChangeTests(OutboxTestCase):
    def test_changes_take_effect_with_the_commit(self):
        with transaction.atomic():
            accounts.add("a", data=UUID(int=1))
            reminders.set("a", after=60)
            accounts.add("b")
            with transaction.atomic():
                accounts.remove("b")
                transaction.set_rollback(True)
            self.assertEqual(items(), {})
        self.assertEqual(items(), {"a": str(UUID(int=1)), "b": None})
        self.assertEqual(stored(), {"a": None})
        commit(accounts.remove, "a")
        self.assertEqual(items(), {"b": None})
        self.assertEqual(backlog().size, 0)

    def test_relay_sends_the_rows_of_a_process_that_has_died(self):
        with not_relayed():
            accounts.add("a")
        self.assertEqual((ItemOutbox.objects.count(), Outbox.objects.count()), (1, 0))
        self.assertEqual(backlog().size, 1)
        start_relay()
        wait_until(lambda: items() and not backlog().size)

    def test_immediate_change_follows_a_waiting_one(self):
        with not_relayed():
            accounts.add("a")
        accounts.remove("a")
        self.assertEqual((items(), backlog().size), ({}, 0))

    def test_prefix_applies_to_the_set(self):
        with override_settings(URING={"PREFIX": "staging."}):
            commit(accounts.add, "a")
            self.assertIsNotNone(client.assignments("staging.accounts").get("a"))

    def test_without_the_table_timers_work_and_items_need_outbox_false(self):
        call_command("migrate", "uring", "0002", verbosity=0)
        self.addCleanup(call_command, "migrate", "uring", verbosity=0)
        with self.assertNoLogs("uring.django"):
            commit(reminders.set, "a", after=60)
        with self.assertRaisesRegex(ImproperlyConfigured, "the items 'accounts'.*migrate"):
            commit(accounts.add, "refused")
        commit(assignments("accounts", outbox=False).add, "a")
        self.assertEqual((items(), stored(), backlog().size), ({"a": None}, {"a": None}, 0))

    def test_owner_that_missed_its_loss_cannot_commit_after_a_later_one(self):
        owned = SimpleQueue()

        def hold(account):
            owned.put(account)
            account.wait_lost()

        handler_of(hold).start()
        commit(accounts.add, "a", data=1)
        old = owned.get(timeout=WAIT_SECONDS)
        write(old, "old")
        commit(accounts.add, "a", data=2)
        new = owned.get(timeout=WAIT_SECONDS)
        write(new, "new")
        with mock.patch.object(Assignment, "is_held", True), self.assertRaises(LockLost):
            write(old, "late")
        self.assertEqual(effects(), ["old", "new"])
        self.assertEqual(accounts.owner("a").token, new.token)

    def test_block_that_catches_a_database_error_raises(self):
        def charge(account):
            with account.transaction():
                effect = Effect.objects.create(text="charged")
                with suppress(IntegrityError):
                    Effect.objects.create(pk=effect.pk)

        with self.assertRaises(transaction.TransactionManagementError):
            handler_of(charge).call(LocalItem("a", None))
        self.assertEqual(effects(), [])


class HelperTests(UringMixin, TestCase):
    def test_run_handler_runs_one_round(self):
        plans.add("a", data=Plan(3600))
        self.assertRaises(NotFound, plans.run_handler, "a")
        self.apply_timer_changes()
        plans.run_handler("a")
        plans.run_handler("b", data=Plan(60))
        self.assertEqual(effects(), ["a 3600", "b 60"])
        self.assertRaises(TypeError, plans.add, "c", data=7)

    def test_run_handler_refuses_stored_data_that_does_not_fit(self):
        client.assignments("plans").add("a", {"seconds": "many"})
        self.assertRaisesRegex(TypeError, "seconds", plans.run_handler, "a")
