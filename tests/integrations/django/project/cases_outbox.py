"""The outbox, with real transactions.  Races are forced by pausing a relay between two steps."""

import time
from datetime import UTC, datetime, timedelta
from unittest import mock, skipUnless

from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.core.management import call_command
from django.db import connections, transaction
from django.db.migrations.loader import MigrationLoader
from django.db.models import F
from django.db.transaction import TransactionManagementError
from django.test import override_settings

from tests.integrations.django.project.jobs import remind, reminders
from tests.integrations.django.project.models import Effect, effects
from tests.integrations.django.project.outbox_support import (
    IS_POSTGRESQL,
    OutboxTestCase,
    commit,
    not_relayed,
    relay,
    stored,
)
from tests.integrations.django.project.support import start
from tests.support.waiting import wait_until
from uring.client import GiveUp, Snooze
from uring.errors import UringError
from uring.integrations.django import backlog, client, start_relay, timers
from uring.integrations.django.backend import DjangoBackend
from uring.integrations.django.models import Outbox as Rows
from uring.integrations.sql import outbox, timer_cancellation


class DeliveryTests(OutboxTestCase):
    def test_commit_leaves_no_row(self):
        commit(reminders.set, "a\0%é", after=60, data="\0")
        self.assertEqual((stored(), backlog()), ({"a\0%é": "\0"}, (0, 0)))

    def test_worker_relays_a_row_that_was_left_behind(self):
        with not_relayed():
            reminders.set("a", after=60)
        Rows.objects.update(created=F("created") - 5000)
        self.assertEqual((stored(), backlog().size), ({}, 1))
        self.assertGreaterEqual(backlog().age, 5)
        start_relay()
        wait_until(lambda: stored() == {"a": None} and not backlog().size)

    def test_keep_reaches_the_cluster_with_the_row(self):
        with not_relayed():
            timers("reminders", keep=60).set("a", after=60)
        relay()
        commit(reminders.cancel, "a")
        self.assertEqual([each.outcome for each in reminders.history("a")], ["cancelled"])

    def test_a_new_set_with_a_control_character_is_refused_in_the_transaction(self):
        with self.assertRaisesRegex(ValueError, "control character"):
            commit(timers("a\nb").set, "a", after=60)
        self.assertFalse(Rows.objects.exists())

    def test_after_counts_from_the_commit(self):
        with transaction.atomic():
            reminders.set("a", after=60)
            time.sleep(0.2)
            earliest = datetime.now(UTC) + timedelta(seconds=59.99)
        self.assertGreaterEqual(reminders.get("a").due, earliest)

    def test_requests_succeed_during_an_outage_and_their_process_catches_up(self):
        with self.assertLogs("uring.django", "WARNING"), self.uring_node.unreachable():
            commit(reminders.set, "a", after=60)
            with mock.patch.object(outbox.Outbox, "_ask_briefly") as ask:
                commit(reminders.set_many, {f"b{number}": {"after": 60} for number in range(600)})
            ask.assert_not_called()
            self.assertEqual(backlog().size, 601)
        wait_until(lambda: not backlog().size)
        self.assertEqual(len(stored()), 601)
        self.assertLessEqual(len(list(client.keys("timers/reminders/outbox/"))), 64)

    def test_rows_from_a_copy_of_another_environment_are_ignored(self):
        with not_relayed():
            reminders.set("a", after=60)
        with override_settings(URING=settings.URING | {"PREFIX": "staging."}):
            relay()
            self.assertEqual((list(client.keys()), backlog().size), ([], 0))

    def test_unreadable_row_does_not_block_others(self):
        with not_relayed():
            reminders.set_many({"a": {"after": 60}, "b": {"after": 60}})
        Rows.objects.filter(name="a").update(record="[]")
        start_relay()
        wait_until(lambda: stored() == {"b": None} and backlog().size == 1)

    @skipUnless(IS_POSTGRESQL, "SQLite has one writer")
    def test_open_transaction_delays_only_its_own_timer(self):
        def change_and_roll_back():
            with transaction.atomic():
                reminders.set("a", after=60, data="rolled back")
                yield
                transaction.set_rollback(True)

        with not_relayed():
            reminders.set_many({"a": {"after": 60}, "b": {"after": 60}})
        with self.meanwhile(change_and_roll_back):
            start_relay()
            wait_until(lambda: stored() == {"b": None})
        wait_until(lambda: stored() == {"a": None, "b": None})

    def test_set_many_checks_all_arguments_first(self):
        with transaction.atomic(), self.assertRaisesRegex(ValueError, "'b'"):
            reminders.set_many({"a": {"after": 60}, "b": {}})
        self.assertEqual((stored(), backlog().size), ({}, 0))

    def test_replace_false_keeps_stored_and_waiting_timers_but_follows_a_cancel(self):
        reminders.set_many({name: {"after": 60, "data": "old"} for name in ("stored", "cancelled")})
        with not_relayed():
            reminders.set("waiting", after=60, data="old")
            reminders.cancel("cancelled")
        names = "stored", "waiting", "cancelled", "absent"
        new = {name: {"after": 60, "data": "new"} for name in names}
        commit(reminders.set_many, new, replace=False)
        self.assertEqual([stored()[name] for name in names], ["old", "old", "new", "new"])


class RaceTests(OutboxTestCase):
    def late_relay(self, **point):
        return self.paused(lambda: commit(reminders.set, "a", after=60, data="old"), **point)

    def test_late_relay_does_not_undo_a_newer_set(self):
        with self.late_relay(after="reserve_and_read"):
            commit(reminders.set, "a", after=60, data="new")
        self.assertEqual(stored(), {"a": "new"})

    def test_late_relay_does_not_bring_back_a_cancelled_timer(self):
        with self.late_relay(after="reserve_and_read"):
            commit(reminders.cancel, "a")
        self.assertEqual(stored(), {})

    def test_late_relay_does_not_undo_a_cancel_outside_a_transaction(self):
        with self.late_relay(after="reserve_and_read"):
            self.assertTrue(reminders.cancel("a"))
        self.assertEqual((stored(), backlog().size), ({}, 0))

    def test_second_relay_of_a_deleted_row_does_not_undo_a_direct_cancel(self):
        with not_relayed():
            reminders.set("a", after=60)
        rows = list(Rows.objects.all())
        relay()
        Rows.objects.bulk_create(rows)  # the first relay has applied it, and not yet deleted it
        backend = DjangoBackend("default")
        with self.paused(
            lambda: outbox.Outbox(backend).after_commit({rows[0].digest: "reminders"}),
            after="reserve_and_read",
        ):
            Rows.objects.all().delete()
            reminders.cancel("a")
        self.assertEqual(stored(), {})

    def test_late_cancel_does_not_undo_a_set_that_changed_nothing(self):
        reminders.set("a", every=3600)
        with self.paused(lambda: commit(reminders.cancel, "a"), after="reserve_and_read"):
            commit(reminders.set, "a", every=3600)
        self.assertEqual(stored(), {"a": None})

    def test_relay_does_not_delete_a_newer_row(self):
        with self.late_relay(before="delete"), not_relayed():
            reminders.set("a", after=60, data="new")
        relay()
        self.assertEqual(stored(), {"a": "new"})

    def test_row_that_is_relayed_twice_runs_its_timer_once(self):
        runs = []
        self.handle(lambda run: runs.append(run.id), atomic=False)
        with self.paused(lambda: commit(reminders.set, "a", after=0), before="delete"):
            wait_until(lambda: runs and not stored())
            relay()
        self.assertEqual((stored(), len(runs), backlog().size), ({}, 1, 0))

    def test_direct_change_that_fails_keeps_the_older_row(self):
        with not_relayed():
            reminders.set("a", after=60)
        with (
            override_settings(URING=settings.URING | {"TIMEOUT": 0.2}),
            self.uring_node.unreachable(),
        ):
            self.assertRaises(UringError, reminders.cancel, "a")
        relay()
        self.assertEqual(stored(), {"a": None})


class AtomicJobTests(OutboxTestCase):
    def test_waiting_cancellation_or_replacement_skips_the_job(self):
        names = "cancelled", "replaced", "kept"
        reminders.set_many({name: {"after": 0, "data": "old"} for name in names})
        with not_relayed():
            reminders.cancel("cancelled")
            reminders.set("replaced", after=3600, data="new")
            reminders.set("kept", after=3600, replace=False)
        start(remind)
        wait_until(lambda: stored() == {"replaced": "new"})
        self.assertEqual(effects(), ["kept old"])

    def test_same_timetable_is_no_replacement(self):
        reminders.set("a", every=0.1)
        with not_relayed():
            reminders.set("a", every=0.1)
        start(remind)
        wait_until(effects)
        self.assertEqual(backlog().size, 1)

    def test_cancellation_that_is_relayed_after_the_claim_skips_the_job(self):
        def read_after_relay(*arguments):
            client.timers("reminders").cancel("a")
            return []

        reminders.set("a", after=0)
        with (
            mock.patch.object(timer_cancellation, "read_rows", read_after_relay),
            self.assertLogs("uring.django", "INFO") as logs,
        ):
            start(remind)
            wait_until(lambda: logs.output or effects())
        self.assertEqual(effects(), [])

    @skipUnless(IS_POSTGRESQL, "SQLite has one writer")
    def test_cancellation_during_the_job_rolls_it_back_even_if_it_sets_its_own_timer(self):
        def cancel(name):
            with not_relayed():
                reminders.cancel(name)

        def job(run):
            Effect.objects.create(text=run.timer)
            self.in_thread(cancel, run.timer).result()
            if run.timer == "again":
                reminders.set(run.timer, after=3600)

        reminders.set_many({"once": {"after": 0}, "again": {"after": 0}})
        self.handle(job, concurrency=1)
        wait_until(lambda: not stored() and not backlog().size)
        self.assertEqual(effects(), [])

    def test_job_can_set_and_cancel_its_own_timer(self):
        def job(run):
            Effect.objects.create(text=run.data)
            if run.data == "first":
                reminders.set("a", after=0, data="second")
            else:
                reminders.cancel("a")

        commit(reminders.set, "a", after=0, data="first")
        self.handle(job)
        wait_until(lambda: effects() == ["first", "second"] and not stored())

    def test_snooze_backoff_and_give_up_roll_back_and_retry_keeps_the_run(self):
        outcomes, runs, delays = [Snooze(0), KeyError(), GiveUp("no")], set(), []

        def job(run):
            runs.add(run.id)
            Effect.objects.create(text=f"{len(outcomes)} left")
            reminders.set(f"{len(outcomes)} left", after=3600)
            if outcomes:
                raise outcomes.pop(0)

        reminders.set("a", after=0)
        with self.assertLogs("uring.client", "ERROR"):
            self.handle(job, retries=5, backoff=lambda failures: delays.append(failures) or 0)
            wait_until(lambda: reminders.get("a").failed)
        self.assertEqual((effects(), delays, reminders.retry("b")), ([], [1], False))
        self.assertEqual(reminders.retry_failed(), 1)
        wait_until(lambda: stored() == {"0 left": None})
        self.assertEqual((effects(), len(runs)), (["0 left"], 1))


class UnusableOutboxTests(OutboxTestCase):
    def test_before_migrate_a_change_is_refused_only_in_a_transaction(self):
        call_command("migrate", "uring", "0001", verbosity=0)
        self.addCleanup(call_command, "migrate", "uring", verbosity=0)
        start(remind)
        with transaction.atomic():
            with self.assertRaisesRegex(ImproperlyConfigured, "migrate uring --database default"):
                reminders.set("a", after=60)
            Effect.objects.create(text="still usable")
        reminders.set("b", after=0)
        wait_until(lambda: effects() == ["still usable", "b None"])
        self.assertIsNone(reminders.get("a"))

    def test_the_dependency_that_a_refusal_names_is_the_last_migration(self):
        (last,) = MigrationLoader(None).graph.leaf_nodes("uring")
        with (
            mock.patch.object(outbox.Outbox, "add", return_value=False),
            self.assertRaisesRegex(ImproperlyConfigured, last[1]),
        ):
            commit(reminders.cancel, "a")

    def test_an_unsupported_database_needs_outbox_false(self):
        direct = timers("reminders", outbox=False)
        with mock.patch.object(connections["default"], "vendor", "mysql"):
            with self.assertRaisesRegex(ImproperlyConfigured, "PostgreSQL.*outbox=False"):
                commit(reminders.set, "refused", after=60)
            commit(direct.set, "a", after=60)
        self.assertEqual(stored(), {"a": None})

    def test_several_transactions_are_refused_without_using(self):
        with (
            transaction.atomic(),
            transaction.atomic("other"),
            self.assertRaisesRegex(TransactionManagementError, "using='other'"),
        ):
            reminders.set("a", after=60)
        self.assertEqual(stored(), {})

    def test_using_chooses_one_of_several_transactions(self):
        with self.assertNoLogs("uring.django"), transaction.atomic():
            with transaction.atomic("other"):
                timers("reminders", using="other").set("a", after=60)
                self.assertEqual(backlog("other").size, 1)
            transaction.set_rollback(True)
        self.assertEqual(stored(), {"a": None})

    def test_transaction_in_another_database_than_using_is_refused(self):
        with transaction.atomic(), self.assertRaisesRegex(TransactionManagementError, "'other'"):
            timers("reminders", using="other").set("a", after=60)
        self.assertEqual(stored(), {})
