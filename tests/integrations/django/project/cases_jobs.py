"""Schedules, timers and partitions, with real transactions."""

import sys
import threading
from contextlib import suppress
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from unittest import mock, skipUnless
from uuid import UUID

from django.db import DatabaseError, IntegrityError, connection, connections, transaction

from tests.integrations.django.project.jobs import nightly, remind, reminders
from tests.integrations.django.project.models import Effect, effects
from tests.integrations.django.project.support import DUE, ThreadsTestCase, age_rows, refuse, start
from tests.support.waiting import WAIT_SECONDS, wait_until
from uring.client.sync import Run
from uring.integrations.django import client, schedule, timers
from uring.integrations.django.models import Fence
from uring.integrations.django.registry import registry
from uring.integrations.django.testing import run_job
from uring.integrations.sql.atomic_jobs import UnfinishedHooks
from uring.testing.node import fresh_node

NEVER = "0 0 29 2 *"


class JobTestCase(ThreadsTestCase):
    def declare(self, function, **options):
        schedule(name="job", **{"atomic": True, **options})(function)
        self.addCleanup(registry.jobs.pop)

    def trigger(self, function, **options):
        self.declare(function, cron=NEVER, **options)
        started = start(function)
        started.trigger()
        return started


class RunTests(JobTestCase):
    def test_once_for_each_due_time(self):
        """An earlier time after a later one is a missed run after a triggered one."""
        earlier = DUE - timedelta(days=1)
        with self.assertLogs("uring.django") as logs:
            for due in (DUE, DUE, earlier, DUE, earlier):
                run_job(nightly, due=due)
        self.assertEqual(effects(), ["2030-01-01T03:00:00+01:00", "2029-12-31T03:00:00+01:00"])
        self.assertEqual(sum("already committed" in line for line in logs.output), 3)

    def test_failure_before_commit(self):
        def job(run):
            Effect.objects.using("other").create(text=f"attempt {run.attempt}")
            if run.attempt == 1:
                raise KeyError

        with self.assertLogs("uring.client"):
            started = self.trigger(job, retries=1, using="other")
            wait_until(lambda: len(started.history()) == 2)
        self.assertEqual(effects("other"), ["attempt 2"])

    def test_lost_after_commit(self):
        def job(run):
            Effect.objects.create(text=f"attempt {run.attempt}")
            transaction.on_commit(lambda: (client.delete(run.key), run.wait_lost()))

        with self.assertLogs("uring") as logs:
            started = self.trigger(job)
            wait_until(lambda: len(started.history()) == 2)
        self.assertEqual(effects(), ["attempt 1"])
        self.assertIn("already committed", logs.output[-1])

    def test_stale_attempt(self):
        """It has not noticed its loss, and the table has no row that could refuse it."""

        def job(run):
            Effect.objects.create(text=f"attempt {run.attempt}")
            if run.attempt == 1:
                client.delete(run.key)

        with mock.patch.object(Run, "is_held", True), self.assertLogs("uring"):
            started = self.trigger(job)
            wait_until(lambda: len(started.history()) == 2)
        self.assertEqual(effects(), ["attempt 2"])

    def test_waits_for_open_attempt(self):
        def first_attempt():
            with transaction.atomic():
                run_job(nightly, due=DUE)
                yield

        with self.assertLogs("uring.django") as logs:
            with self.meanwhile(first_attempt):
                second = self.in_thread(lambda: run_job(nightly, due=DUE))
                wait_until(lambda: logs.output)
            self.assertIsNone(second.result())
        self.assertEqual(len(effects()), 1)

    def test_job_beyond_its_time_limit_is_rolled_back(self):
        def job(run):
            Effect.objects.create(text="too late")
            run.wait_lost()

        with self.assertLogs("uring"):
            started = self.trigger(job, time_limit=0.5)
            self.assertIn("TimeoutError", wait_until(started.history)[0].error)
        self.assertEqual(effects(), [])

    def test_outage_before_commit(self):
        """A short outage must not turn a run into a failure, which is not repeated."""
        is_running, is_down = threading.Event(), threading.Event()

        def job(run):
            Effect.objects.create(text="done")
            is_running.set()
            is_down.wait(WAIT_SECONDS)

        started = self.trigger(job, ttl=60)
        is_running.wait(WAIT_SECONDS)
        with self.uring_node.unreachable():
            is_down.set()
        self.assertEqual([run.error for run in wait_until(started.history)], [None])
        self.assertEqual(effects(), ["done"])

    def test_timer_that_is_set_again(self):
        start(remind)
        past = datetime.now(UTC) - timedelta(hours=1)
        for _ in range(2):
            reminders.set("a", at=past, data=1)
            wait_until(lambda: reminders.get("a") is None)
        self.assertEqual(effects(), ["a 1", "a 1"])

    def test_runs_of_a_new_cluster_are_committed(self):
        for text in ("old", "old", "old", "new"):
            with fresh_node():
                start(remind)
                reminders.set("a", after=0, data=text)
                wait_until(lambda: reminders.get("a") is None)
        self.assertEqual(effects(), ["a old"] * 3 + ["a new"])

    def test_clean_up(self):
        """The last run of a timer that still exists may have to be repeated."""
        waiting = "ä\0%41 waiting"
        reminders.set(waiting, after=3600)
        with mock.patch.object(Effect.objects, "create"):
            for name in (waiting, waiting, "gone"):
                run_job(remind, name, data=None)
        last = Fence.objects.filter(key__endswith="waiting").latest("pk")
        age_rows()
        run_job(nightly)
        self.assertEqual([row.run for row in Fence.objects.order_by("pk")][:-1], [last.run])
        self.assertEqual(Fence.objects.dates("used", "year").count(), 1)


class UnfinishedWorkTests(JobTestCase):
    def test_failed_hook_is_a_final_failure_with_its_own_error(self):
        def job(run):
            Effect.objects.create(text="once")
            transaction.on_commit(refuse)

        reminders.handler(atomic=True, retries=1)(job)
        self.addCleanup(registry.jobs.pop)
        reminders.set("a", after=0)
        with self.assertLogs("uring.client", "ERROR"):
            start(job)
            wait_until(lambda: reminders.get("a").failed)
        self.assertIn("hook raised ConnectionRefusedError", reminders.get("a").error)
        self.assertEqual((effects(), reminders.get("a").attempts), (["once"], 1))

    def test_run_is_unfinished_until_its_hooks_have_returned(self):
        """This is what the next worker finds if the process dies in a hook."""

        def hook():
            self.assertRaises(UnfinishedHooks, self.in_thread(lambda: run_job(job, due=DUE)).result)

        def job(run):
            transaction.on_commit(hook)
            return "ran"

        self.declare(job, cron=NEVER)
        self.assertEqual(run_job(job, due=DUE), "ran")
        with self.assertLogs("uring.django"):
            self.assertIsNone(run_job(job, due=DUE))

    def test_robust_hook_may_fail(self):
        def job(run):
            transaction.on_commit(refuse, robust=True)

        self.declare(job, cron=NEVER)
        with self.assertLogs("django.db"), self.assertLogs("uring.django"):
            run_job(job, due=DUE)
            run_job(job, due=DUE)

    def test_hooks_that_wait_for_the_test_are_no_failure(self):
        def job(run):
            transaction.on_commit(lambda: None)

        self.declare(job, cron=NEVER)
        with transaction.atomic(), self.assertLogs("uring.django"):
            run_job(job, due=DUE)
            run_job(job, due=DUE)

    def test_old_row_of_a_failed_hook_is_deleted(self):
        def job(run):
            transaction.on_commit(refuse)

        self.declare(job, cron=NEVER)
        self.assertRaises(ConnectionRefusedError, run_job, job)
        age_rows()
        run_job(nightly)
        self.assertEqual(Fence.objects.get().kind, "run")

    def assert_fails(self, work, error, text):
        def job(run):
            Effect.objects.create(text="rolled back")
            return work()

        self.declare(job, cron=NEVER)
        self.assertRaisesRegex(error, text, run_job, job)
        self.assertEqual((effects(), Fence.objects.count()), ([], 0))

    def test_caught_database_error_is_a_failure(self):
        def work():
            with suppress(IntegrityError):
                Effect.objects.create(text=None)

        self.assert_fails(work, DatabaseError, "marked for rollback")

    @skipUnless(connection.vendor == "postgresql", "SQLite continues after an error")
    def test_caught_error_of_raw_sql_is_a_failure(self):
        def work():
            with suppress(DatabaseError), connection.cursor() as cursor:
                cursor.execute("SELECT 1 / 0")

        self.assert_fails(work, DatabaseError, "aborted")

    def test_rollback_by_raw_sql_is_a_failure(self):
        self.assert_fails(lambda: connection.cursor().execute("ROLLBACK"), DatabaseError, "its own")

    def test_exit_is_a_failure(self):
        self.assert_fails(sys.exit, SystemExit, "rolled back")

    def test_returned_coroutine_is_a_failure(self):
        async def work(): ...

        self.assert_fails(work, TypeError, "async def")

    @skipUnless(connection.vendor == "postgresql", "SQLite has no sequences")
    def test_stale_sequence_is_a_failure(self):
        run_job(nightly)
        with connection.cursor() as cursor:
            cursor.execute("SELECT setval('uring_fence_id_seq', max(id), false) FROM uring_fence")
        self.assertRaisesRegex(IntegrityError, "sqlsequencereset", run_job, nightly)


class ConnectionTests(ThreadsTestCase):
    """On PostgreSQL, the pool has four connections."""

    def test_failed_runs_close_their_connections(self):
        used = []

        def job(run):
            Effect.objects.create(text="")
            used.append(connections["default"])
            raise KeyError

        with self.assertLogs("uring.client"):
            client.schedule("often", every=0.02).start(job)
            wait_until(lambda: len(used) >= 10)
            client.close()
        self.assertEqual({each.connection for each in used}, {None})

    def test_idle_partitions_hold_no_connection(self):
        used = {}

        def work(part):
            Effect.objects.create(text="")
            used[part.number] = connections["default"]
            part.wait_lost()

        partitions = client.partitions("work", count=16)
        running = self.in_thread(partitions.run, work)
        try:
            wait_until(
                lambda: len(used) == 16 and not any(each.connection for each in used.values())
            )
        finally:
            partitions.stop()
        running.result()

    def test_waiting_keeps_transaction(self):
        def job(run):
            with transaction.atomic():
                Effect.objects.create(text="kept")
                run.wait_lost(0.01)

        client.schedule("often", every=0.05).start(job)
        wait_until(effects)


class CommitTests(ThreadsTestCase):
    def names(self):
        return [timer.name for timer in reminders.list()]

    def test_timers_change_immediately_without_a_transaction(self):
        timer = reminders.set("a", cron="0 8 * * *")
        self.assertEqual((timer.zone, timer.due.hour), ("Europe/Berlin", 8))
        self.assertEqual([reminders.cancel("a"), reminders.cancel("a")], [True, False])

    def test_changes_are_applied_in_order_at_the_commit(self):
        data = ["at the call"]
        with transaction.atomic():
            reminders.set("a", after=60)
            reminders.cancel("a")
            reminders.cancel("b")
            reminders.set("b", after=60, data=data)
            data.clear()
            self.assertEqual(self.names(), [])
        self.assertEqual(
            [(each.name, each.data) for each in reminders.list()], [("b", ["at the call"])]
        )

    def test_values_of_model_fields_become_exact_strings(self):
        time = DUE.replace(microsecond=123456)
        data = {"values": (UUID(int=1), Decimal("0.10"), date(2030, 1, 2), time)}
        texts = [str(UUID(int=1)), "0.10", "2030-01-02", "2030-01-01T02:00:00.123456+00:00"]
        self.assertEqual(reminders.set("a", after=60, data=data).data, {"values": texts})
        run_job(remind, "a", data=Decimal("0.10"))
        self.assertEqual(effects(), ["a 0.10"])

    def test_rollback_discards_the_changes_of_timers(self):
        reminders.set("kept", after=60)
        with transaction.atomic():
            with transaction.atomic():
                reminders.cancel("kept")
                reminders.set("dropped", after=60)
                transaction.set_rollback(True)
            reminders.set("new", after=60)
        self.assertEqual(self.names(), ["kept", "new"])

    def test_changes_wait_for_all_databases(self):
        for failing in ("default", "other", None):
            with transaction.atomic():
                with transaction.atomic("other"):
                    timers("reminders", outbox=False).set(str(failing), after=60)
                    transaction.set_rollback(failing == "other", "other")
                self.assertEqual(self.names(), [])
                transaction.set_rollback(failing == "default")
        self.assertEqual(self.names(), ["None"])

    def test_wrong_arguments_precede_commit(self):
        with transaction.atomic():
            self.assertRaises(ValueError, reminders.set, "a", cron="61 * * * *")
            self.assertRaises(TypeError, reminders.set, "a", after=1, data=object())
            self.assertRaises(TypeError, reminders.cancel, 17)
            self.assertEqual(connection.run_on_commit, [])
