"""``reconcile`` beside workers, relays and other repairs."""

import threading
from datetime import UTC, datetime, timedelta
from unittest import mock

from sqlalchemy import text

from tests.integrations.sqlalchemy.divergence_support import DivergenceTestCase
from tests.integrations.sqlalchemy.outbox_support import Killed, full_cluster
from tests.integrations.sqlalchemy.reconcile_support import LATER, ReconcileTestCase, names
from tests.selection import slow
from tests.support.waiting import WAIT_SECONDS, wait_until
from uring.client import GiveUp, Snooze
from uring.core.recipes.jobs.timers import ClaimInfo, Record, TimerKeys
from uring.integrations.application.reconciliation import repair
from uring.integrations.application.reconciliation.entries import TimerEntries
from uring.integrations.sql.backend import digest_of

KEYS = TimerKeys("reminders")
PAST = datetime(2020, 1, 1, tzinfo=UTC)
NEW = LATER | {"data": "new"}
KINDS = ("missing", "changed", "extra", "given_up", "skipped")
send = TimerEntries.change


class WorkerTestCase(ReconcileTestCase):
    def listed(self, **options):
        report = self.database.reconcile(**options)
        return {name: kind for kind in KINDS for name in names(getattr(report, kind))}

    def do_not_wait(self):
        self.enterContext(mock.patch.object(repair, "RUNNING_SECONDS", 0))

    def claim_for_dead_worker(self, name):
        record = Record.decode(next(iter(self.client.keys(KEYS.timer + name))).value)
        self.client.delete(KEYS.due_key(name, record.start))
        self.client.put(KEYS.run + name, ClaimInfo(record.id, 99, "dead", record.start).encode())
        return record

    def start_worker(self):
        """Start a worker whose jobs do what their timers' names say."""
        self.may_finish = threading.Event()

        @self.timers.handler(atomic=False, concurrency=8, retries=1, backoff=(3600, 3600))
        def job(run):
            errors = {"snoozed": Snooze(3600), "retrying": OSError(), "failed": GiveUp("no")}
            if error := errors.get(run.timer.split()[0]):
                raise error
            self.may_finish.wait(WAIT_SECONDS)

        self.enterContext(self.database)
        self.addCleanup(self.may_finish.set)


class StateTests(WorkerTestCase):
    @slow
    def test_each_state_is_reported_and_only_force_disturbs_failed_timers(self):
        self.do_not_wait()
        for state in ("snoozed", "retrying", "failed", "running"):
            self.plain.set_many(
                {f"{state} {it}": {"at": PAST} for it in ("same", "other", "extra")}
            )
            self.wanted[f"{state} same"] = {"at": PAST + timedelta(days=state != "running")}
            self.wanted[f"{state} other"] = NEW
        self.start_worker()
        wait_until(lambda: sum(bool(it.error or it.snoozes) for it in self.plain.list()) == 9)
        wait_until(lambda: len(list(self.client.keys(KEYS.run))) == 3)
        self.plain.pause()
        snoozed = {"snoozed other": "changed", "snoozed extra": "extra"}
        failing = {
            "retrying other": "changed",
            "retrying extra": "extra",
            "failed other": "changed",
        }
        running = {"running other": "skipped", "running extra": "skipped"}
        given_up = {"failed same": "given_up"}
        left = dict.fromkeys(failing, "skipped") | running | given_up
        self.assertEqual(self.listed(), snoozed | left)
        self.assertEqual(self.listed(apply=True, remove=True), snoozed | left)
        self.assertEqual(self.listed(), left)
        self.assertFalse(self.database.reconcile().has_differences)
        forced = self.listed(apply=True, remove=True, force=True)
        self.assertEqual(forced, failing | running | given_up)
        self.assertEqual(self.listed(), running)

    @slow
    def test_repair_waits_for_a_running_timer(self):
        self.plain.set("running", after=0)
        self.start_worker()
        wait_until(lambda: list(self.client.keys(KEYS.run)))
        self.wanted = {"running": NEW}
        read = TimerEntries.read

        def finish_after_the_comparison(entries, wanted):
            stored = read(entries, wanted)
            if self.calls == 2:
                self.may_finish.set()
            return stored

        with mock.patch.object(TimerEntries, "read", finish_after_the_comparison):
            self.assertEqual(self.listed(apply=True), {"running": "missing"})

    @slow
    def test_timer_of_a_dead_worker_counts_as_retrying(self):
        self.plain.set("a", after=0)
        self.claim_for_dead_worker("a")
        self.wanted = {"a": NEW}
        self.assertEqual(self.listed(apply=True), {"a": "skipped"})
        self.assertEqual(self.listed(apply=True, force=True), {"a": "changed"})
        self.assert_agree()

    @slow
    def test_force_names_a_committed_timer_whose_claim_comes_from_a_backup(self):
        self.do_not_wait()
        self.plain.set("a", after=0)
        self.wanted = {"a": {"after": 60}}
        self.client.put(KEYS.worker_key(99), "{}")
        run_id = self.claim_for_dead_worker("a").run_id
        key = KEYS.timer + "a"
        self.sql(
            'INSERT INTO uring_fence (kind, "key", digest, run, token, used) '
            f"VALUES ('run', '{key}', '{digest_of(f'run {key}')}', '{run_id}', 1, '2026-01-01')"
        )
        self.assertEqual(self.listed(), {})
        self.assertEqual(self.listed(apply=True, force=True), {"a": "skipped"})
        self.client.delete(KEYS.worker_key(99))
        self.assertEqual(self.listed(apply=True, force=True), {"a": "missing"})

    @slow
    def test_force_leaves_timers_with_an_unfinished_callback_alone(self):
        self.timers.on_give_up(lambda run, error: self.may_finish.wait(WAIT_SECONDS))
        self.wanted = {"failed same": LATER, "failed other": NEW}
        self.plain.set_many({name: {"after": 0} for name in self.wanted})
        self.start_worker()
        wait_until(lambda: all(each.failed for each in self.plain.list()))
        self.plain.pause()
        before = self.plain.list()
        listed = self.listed(apply=True, force=True)
        self.assertEqual(listed, {"failed same": "given_up", "failed other": "skipped"})
        self.assertEqual(self.plain.list(), before)

    def test_extra_timer_is_removed_from_a_full_cluster(self):
        self.plain.set("a", **LATER)
        with full_cluster():
            self.database.reconcile(apply=True, remove=True)
        self.assertEqual(self.stored(), {})


@slow
class RaceTests(WorkerTestCase):
    def setUp(self):
        super().setUp()
        self.wanted = {"a": NEW}
        self.requests = []

    def repair_with(self, *events):
        """Repair, and let ``events`` happen just before the first write reaches the cluster."""

        def change(entries, changes):
            self.requests.append((entries, changes))
            for event in events if len(self.requests) == 1 else ():
                event()
            return send(entries, changes)

        with mock.patch.object(TimerEntries, "change", change):
            return self.listed(apply=True)

    def run_timer(self):
        self.wanted.clear()
        self.finish("a")

    def test_timer_that_has_finished_is_not_set_again(self):
        self.plain.set("a", **LATER)
        self.assertEqual(self.repair_with(self.run_timer), {})

    def test_timer_that_was_claimed_is_not_replaced(self):
        self.plain.set("a", **LATER)
        self.repair_with(lambda: self.claim_for_dead_worker("a"))
        self.assertEqual(self.stored(), {"a": None})

    def test_timer_that_was_relayed_and_has_finished_is_not_set_again(self):
        listed = self.repair_with(lambda: self.commit(self.timers.set, "a", **NEW), self.run_timer)
        self.assertEqual(listed, {})

    def test_timer_of_another_repair_that_has_finished_is_not_set_again(self):
        self.assertEqual(self.repair_with(lambda: self.listed(apply=True), self.run_timer), {})

    def test_duplicate_request_is_refused(self):
        self.repair_with()
        self.run_timer()
        send(*self.requests[0])
        self.assertEqual(self.stored(), {})

    def test_request_of_a_killed_repair_is_refused_once_the_next_one_compares(self):
        self.assertRaises(Killed, self.repair_with, mock.Mock(side_effect=Killed))
        self.after_reading[self.calls + 2] = lambda: send(*self.requests[0])
        self.assertEqual(self.listed(apply=True), {"a": "missing"})


@slow
class AlarmTests(DivergenceTestCase):
    def test_skipped_timer_keeps_an_alarm_but_raises_none(self):
        self.timers.expected(lambda session: {"a": NEW})
        self.change()
        restore = self.back_up_database()
        self.change()
        self.client.put(KEYS.run + "a", ClaimInfo("", 99, "dead", 0).encode())
        self.database.reconcile(apply=True)
        self.assertEqual(self.alarms(self.program()), [])
        restore()
        self.database.reconcile(apply=True)
        self.assertEqual(self.alarms(self.program()), ["the database"])
        self.database.reconcile(apply=True, force=True)
        self.assertEqual(self.alarms(self.program()), [])

    def test_delayed_tasks_of_another_process_are_unchecked(self):
        self.commit(self.program().timers("delayed-tasks").set, "a", **LATER)
        wait_until(lambda: self.counts()[0])
        self.assertEqual(self.database.reconcile().unchecked, ["delayed-tasks", "reminders"])


@slow
class PostgresTests(WorkerTestCase):
    dialect = "postgresql+psycopg"

    def test_force_skips_a_timer_whose_lost_worker_can_still_commit(self):
        self.do_not_wait()
        self.plain.set("a", after=0)
        record = self.claim_for_dead_worker("a")
        self.wanted = {"a": NEW}
        insert = text(
            "INSERT INTO uring_fence (kind, key, digest, run, token, used) "
            "VALUES ('run', '', :digest, :run, 1, now())"
        )
        with self.sessions() as job:
            job.execute(insert, {"digest": digest_of(f"run {KEYS.timer}a"), "run": record.run_id})
            self.assertEqual(self.listed(apply=True, force=True), {"a": "skipped"})
        self.assertEqual(self.listed(apply=True, force=True), {"a": "changed"})
        self.assertEqual(self.sql("SELECT run FROM uring_fence"), [])
