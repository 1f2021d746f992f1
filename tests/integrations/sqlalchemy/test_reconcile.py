"""``expected`` and ``reconcile``."""

import logging
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from unittest import mock

from sqlalchemy import select, text
from sqlalchemy.orm import Session, sessionmaker

from tests.integrations.sqlalchemy.asyncio_support import AsyncTestCase, in_loop
from tests.integrations.sqlalchemy.outbox_support import Killed
from tests.integrations.sqlalchemy.reconcile_support import LATER, ReconcileTestCase, names
from tests.integrations.sqlalchemy.support import EFFECTS, Base, Effect
from tests.selection import slow
from tests.support.waiting import wait_until
from uring.errors import Unavailable
from uring.integrations.application.reconciliation import repair
from uring.integrations.sql.outbox_placeholders import Placeholders
from uring.integrations.sqlalchemy import Database, Reconciliation

NOON = datetime(2100, 1, 1, 12, tzinfo=UTC)


class ComparisonTests(ReconcileTestCase):
    @slow
    def test_report_lists_each_kind_and_changes_nothing(self):
        self.plain.set_many({"same": LATER, "other": LATER | {"data": 1}, "extra": LATER})
        self.wanted = {"same": {"after": 5}, "other": LATER | {"data": 2}, "lost": LATER}
        self.database.timers("mails")
        before = self.plain.list()
        expected = Reconciliation(
            [("reminders", "lost")], [("reminders", "other")], [("reminders", "extra")], ["mails"]
        )
        self.assertEqual(self.database.reconcile(), expected)
        self.assertEqual(self.plain.list(), before)

    @slow
    def test_each_compared_property_makes_a_difference(self):
        pairs = {
            "due": ({"at": NOON}, {"at": NOON + timedelta(seconds=1)}),
            "key": (LATER, LATER | {"concurrency_key": "a"}),
            "interval": ({"every": 3600}, {"every": 7200}),
            "cron": ({"cron": "0 3 1 1 *"}, {"cron": "0 4 1 1 *"}),
            "zone": ({"cron": "0 3 1 1 *"}, {"cron": "0 3 1 1 *", "zone": "Asia/Tokyo"}),
            "recurs": (LATER, {"every": 3600}),
            "boolean": (LATER | {"data": 1}, LATER | {"data": True}),
        }
        self.plain.set_many({name: stored for name, (stored, _) in pairs.items()})
        self.wanted = {name: wanted for name, (_, wanted) in pairs.items()}
        self.assertEqual(names(self.database.reconcile(apply=True).changed), sorted(pairs))
        self.assert_agree()

    def test_order_of_keys_and_an_irrelevant_zone_make_no_difference(self):
        self.plain.set("a", at=NOON, data={"x": 1, "y": 2})
        self.wanted = {"a": {"at": NOON, "data": {"y": 2, "x": 1}, "zone": "Asia/Tokyo"}}
        self.assert_agree()

    @slow
    def test_changes_in_the_outbox_are_no_difference(self):
        self.plain.set("cancelled", **LATER)
        self.leave_behind(self.timers.cancel, "cancelled")
        self.leave_behind(self.timers.set, "set", **LATER)
        self.wanted = {"set": LATER}
        self.assertFalse(self.database.reconcile().has_differences)

    def test_timer_that_is_set_during_the_comparison_is_no_difference(self):
        def add():
            self.wanted["a"] = LATER
            self.commit(self.timers.set, "a", **LATER)

        self.after_reading[1] = add
        self.assert_agree()

    @slow
    def test_due_times_within_a_second_are_equal(self):
        self.plain.set("a", at=NOON)
        self.wanted = {"a": {"at": NOON - timedelta(milliseconds=999)}}
        self.assert_agree()

    def test_invalid_entries_are_named(self):
        for entries, kind, message in [
            ([("a", {})], ValueError, "'a', which is not valid: a timer needs"),
            ([("a", 5)], TypeError, "arguments of set"),
            ([(7, LATER)], TypeError, "which is a string"),
            (["ab"], TypeError, "must yield pairs"),
            ([("a", LATER), ("a", {"every": 60})], ValueError, "twice"),
            (None, TypeError, "must yield its entries"),
        ]:
            database = Database(self.client, self.sessions, Base.metadata)
            database.timers("reminders").expected(lambda session, entries=entries: entries)
            self.assertIn(message, str(self.assertRaises(kind, database.reconcile)))

    def test_wrong_declarations_and_arguments_are_refused(self):
        self.assertRaises(ValueError, self.timers.expected, lambda session: [])
        self.assertRaises(TypeError, self.database.timers("other").expected, lambda: ["a"])
        self.assertRaises(ValueError, self.database.reconcile, remove=True)
        self.assertRaises(ValueError, self.database.reconcile, force=True)

    @slow
    def test_function_reads_from_the_primary(self):
        primary = self.engine
        replica = self.new_engine(self.new_url())
        Base.metadata.create_all(replica)

        class Routing(Session):
            def get_bind(self, mapper=None, clause=None, **arguments):
                return primary if self._flushing else replica

        self.commit(Session.add, Effect(text="a"))
        database = Database(self.client, sessionmaker(class_=Routing), Base.metadata)
        timers = database.timers("reminders")
        timers.expected(lambda session: [(it, LATER) for it in session.scalars(EFFECTS)])
        self.assertEqual(names(database.reconcile().missing), ["a"])

    @slow
    def test_progress_is_logged(self):
        self.plain.set("a", **LATER)
        with mock.patch.object(logging.getLogger("uring.sqlalchemy"), "info") as info:
            self.database.reconcile()
        info.assert_any_call("the timers 'reminders': compared 1")


class RepairTests(ReconcileTestCase):
    @slow
    def test_extra_timers_are_cancelled_only_with_remove(self):
        self.plain.set_many({"extra": LATER, "other": LATER})
        self.wanted = {"lost": LATER | {"data": 1}, "other": LATER | {"data": 2}}
        self.assertEqual(names(self.database.reconcile(apply=True).extra), ["extra"])
        self.assertEqual(self.stored(), {"extra": None, "lost": 1, "other": 2})
        self.database.reconcile(apply=True, remove=True)
        self.assertEqual(self.stored(), {"lost": 1, "other": 2})
        self.assert_agree()

    @slow
    def test_items_are_repaired(self):
        accounts = self.database.assignments("accounts")
        Base.metadata.create_all(self.engine)
        accounts.expected(lambda session: {"same": {"a": 1, "b": 2}, "lost": 1, "other": 2})
        for name, data in [("same", {"b": 2, "a": 1}), ("other", 1), ("extra", None)]:
            accounts.add(None, name, data)
        report = self.database.reconcile(apply=True, remove=True)
        found = [names(each) for each in (report.missing, report.changed, report.extra)]
        self.assertEqual(found, [["lost"], ["other"], ["extra"]])
        self.assertEqual({it.name: it.data for it in accounts.list("o")}, {"other": 2})
        self.assert_agree()

    @slow
    def test_recorded_run_renews_a_one_off_timer_but_does_not_move_a_recurring_one(self):
        self.timers.handler()(lambda run, session: session.add(Effect(text=run.timer)))
        self.wanted = {"once": {"after": 0}, "hourly": {"every": 3600}}
        self.plain.pause()
        self.plain.set_many(self.wanted)
        self.plain.trigger("hourly")
        backup = list(self.client.keys("timers/reminders/"))
        self.plain.resume()
        with self.database:
            wait_until(lambda: len(self.sql("SELECT 1 FROM effects")) == 2)
        for item in backup:
            self.client.put(item.key, item.value)
        due = self.plain.get("hourly").due
        self.wanted["hourly"]["data"] = "new"
        report = self.database.reconcile(apply=True)
        self.assertEqual((names(report.missing), names(report.changed)), (["once"], ["hourly"]))
        self.assertEqual(self.plain.get("hourly").due, due)
        self.assert_agree()

    @slow
    def test_changes_that_commit_after_the_function_has_read_win(self):
        def change():
            self.commit(self.timers.cancel, "lost")
            self.commit(self.timers.set, "extra", **LATER, data="new")
            self.commit(self.timers.set, "kept", **LATER, data="new", replace=False)
            self.leave_behind(self.timers.set, "waiting", **LATER, data="new")

        self.plain.set("extra", **LATER)
        self.wanted = dict.fromkeys(["lost", "kept", "waiting"], LATER)
        self.after_reading[2] = change
        with mock.patch.object(repair, "ROUNDS", 1):
            self.database.reconcile(apply=True, remove=True)
        self.relay()
        self.assertEqual(self.stored(), {"extra": "new", "kept": "new", "waiting": "new"})

    @slow
    def test_placeholder_does_not_make_a_set_replace_a_timer(self):
        self.plain.set("extra", **LATER, data="old")
        options = LATER | {"data": "new", "replace": False}
        self.after_reading[2] = lambda: self.commit(self.timers.set, "extra", **options)
        self.database.reconcile(apply=True)
        self.assertEqual(self.stored(), {"extra": "old"})

    @slow
    def test_direct_cancellation_during_the_repair_is_not_undone(self):
        def cancel():
            self.wanted.clear()
            self.timers.cancel(None, "a")

        self.wanted = {"a": LATER}
        self.after_reading[2] = cancel
        self.database.reconcile(apply=True)
        self.assertEqual(self.stored(), {})

    @slow
    def test_recreated_timer_that_has_run_is_not_recreated_again(self):
        self.wanted = {"a": LATER}
        self.after_reading[3] = lambda: self.finish("a")
        self.database.reconcile(apply=True)
        self.assertEqual((self.stored(), self.calls), ({}, 3))

    @slow
    def test_outdated_timer_that_finishes_during_the_repair_is_recreated(self):
        self.plain.set("a", **LATER, data="old")
        self.wanted = {"a": LATER | {"data": "new"}}
        self.after_reading[2] = lambda: self.finish("a")
        self.assertEqual(names(self.database.reconcile(apply=True).missing), ["a"])
        self.assertEqual(self.stored(), {"a": "new"})

    @slow
    def test_nothing_is_removed_if_any_function_raises(self):
        def fail(session):
            yield "a", LATER
            raise Killed

        self.plain.set("extra", **LATER)
        self.database.timers("mails").expected(fail)
        self.assertRaises(Killed, self.database.reconcile, apply=True, remove=True)
        self.assertEqual(self.stored(), {"extra": None})

    @slow
    def test_repair_that_was_killed_can_run_again(self):
        self.wanted = {"a": LATER, "b": LATER}
        self.after_reading[2] = mock.Mock(side_effect=KeyboardInterrupt)
        with mock.patch.object(Placeholders, "__exit__", return_value=None):
            self.assertRaises(KeyboardInterrupt, self.database.reconcile, apply=True)
        self.assertEqual(self.database.backlog().size, 0)
        with mock.patch.object(repair, "CHUNK_NAMES", 1):
            self.assertEqual(names(self.database.reconcile(apply=True).missing), ["a", "b"])
        self.assert_agree()

    @slow
    def test_copy_with_its_own_prefix_leaves_production_alone(self):
        self.plain.set("a", **LATER)
        staging = Database(self.client, self.sessions, Base.metadata, prefix="staging.")
        staging.timers("reminders").expected(lambda session: {"b": LATER})
        self.assertEqual(staging.reconcile(apply=True, remove=True).missing, [("reminders", "b")])
        self.assertEqual(self.stored(), {"a": None})


@slow
class PostgresRepairTests(RepairTests):
    dialect = "postgresql+psycopg"

    def test_entry_of_an_open_transaction_is_reported_and_the_others_are_repaired(self):
        self.wanted = {"locked": LATER, "free": LATER}
        with self.sessions() as session, mock.patch.object(repair, "ROUNDS", 1):
            self.timers.cancel(session, "locked")
            error = self.assertRaises(Unavailable, self.database.reconcile, apply=True)
        self.assertIn("'locked'", str(error))
        self.assertEqual(self.stored(), {"free": None})

    def test_each_of_many_concurrent_transactions_wins(self):
        self.sql("CREATE TABLE wanted (name TEXT PRIMARY KEY, data INTEGER)")
        self.sql("INSERT INTO wanted SELECT 'n' || it, 0 FROM generate_series(0, 199) AS it")
        database = Database(self.client, self.sessions, Base.metadata)
        timers = database.timers("reminders")
        query = text("SELECT name, data FROM wanted WHERE data >= 0")
        timers.expected(lambda it: [(name, LATER | {"data": n}) for name, n in it.execute(query)])

        def change(number):
            name = f"n{number}"
            data = number if number % 2 else -1
            with self.sessions.begin() as session:
                session.execute(text(f"UPDATE wanted SET data = {data} WHERE name = '{name}'"))
                if data < 0:
                    timers.cancel(session, name)
                else:
                    timers.set(session, name, **LATER, data=data)

        with ThreadPoolExecutor(3) as threads:
            changes = threads.map(change, range(150))
            database.reconcile(apply=True, remove=True)
            list(changes)
        self.relay()
        self.assertEqual(self.stored(), dict(self.sql(query.text)))


class AsyncioTests(AsyncTestCase):
    @slow
    @in_loop
    async def test_async_generator_is_reconciled(self):
        @self.timers.expected
        async def expected(session):
            async for name in await session.stream_scalars(select(Effect.text)):
                yield name, LATER

        async with self.sessions.begin() as session:
            session.add(Effect(text="lost"))
        await self.timers.set(None, "extra", **LATER)
        report = await self.database.reconcile(apply=True, remove=True)
        self.assertEqual((names(report.missing), await self.names()), (["lost"], ["lost"]))
