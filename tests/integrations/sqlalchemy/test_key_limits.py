"""Concurrency keys in the outbox, and the limits of handlers."""

import asyncio
import threading

import flask
from sqlalchemy import select
from sqlalchemy.ext.asyncio import async_scoped_session
from sqlalchemy.orm import scoped_session

from tests.integrations.sqlalchemy.asyncio_support import AsyncTestCase, in_loop
from tests.integrations.sqlalchemy.outbox_support import OutboxTestCase
from tests.integrations.sqlalchemy.support import EFFECTS, Base, Effect
from tests.selection import slow
from tests.support.waiting import WAIT_SECONDS, wait_until
from uring.client import asyncio as asyncio_client
from uring.client.sync import RateLimited
from uring.integrations.sqlalchemy import AsyncDatabase, Database

HOURLY = {"rate": 1, "per": 3600, "burst": 3}


def keyed(*names, after=0):
    """Return the options for ``set_many``.  A timer's key is the first letter of its name."""
    return {name: {"after": after, "concurrency_key": name[0]} for name in names}


@slow
class SqliteOutboxTests(OutboxTestCase):
    def keys(self):
        return {timer.name: timer.concurrency_key for timer in self.timers.list()}

    def indexed(self):
        return [it.key for it in self.client.keys("timers/reminders/") if "/outbox/" not in it.key]

    def leave_set(self, name, key, replace=True):
        self.leave_behind(self.timers.set, name, after=60, concurrency_key=key, replace=replace)

    def test_key_is_stored_when_the_row_is_relayed(self):
        self.leave_set("a", "tenant/ü")
        self.leave_behind(self.timers.set_many, keyed("b", after=60) | {"c": {"after": 60}})
        self.timers.set(None, "d", after=60, concurrency_key="direct")
        self.assertIsNone(self.timers.get("a"))
        self.relay()
        self.assertEqual(self.keys(), {"a": "tenant/ü", "b": "b", "c": None, "d": "direct"})

    def test_merged_changes_leave_the_key_of_the_change_that_wins(self):
        self.plain.set("existing", after=60, concurrency_key="stored")
        self.plain.set("cancelled", after=60, concurrency_key="stored")
        self.leave_behind(self.timers.cancel, "cancelled")
        for name, replace in {
            "replaced": True,
            "kept": False,
            "waiting": "unless_waiting",
            "existing": "unless_waiting",
            "cancelled": False,
        }.items():
            self.leave_set(name, "first", replace)
            self.leave_set(name, "second", replace)
        self.leave_set("mixed", "first", False)
        self.leave_set("mixed", "second", "unless_waiting")
        self.leave_set("removed", "first")
        self.leave_set("removed", None)
        self.relay()
        expected = dict.fromkeys(("kept", "waiting", "cancelled", "mixed"), "first")
        expected |= {"replaced": "second", "existing": "stored", "removed": None}
        self.assertEqual(self.keys(), expected)

    def test_recurring_timer_keeps_its_due_time_when_its_key_changes(self):
        due = self.plain.set("a", every=3600).due
        for key in ("first", "second", None, "third"):
            self.commit(self.timers.set, "a", every=3600, concurrency_key=key)
            timer = self.timers.get("a")
            self.assertEqual((timer.due, timer.concurrency_key), (due, key))
        self.commit(self.timers.cancel, "a")
        self.assertEqual(self.indexed(), [])

    def test_invalid_key_is_refused_before_anything_is_written(self):
        for key in (7, b"a", "", "ü" * 101, "\ud800"):
            invalid = {"after": 0, "concurrency_key": key}
            with self.sessions.begin() as session:
                with self.assertRaisesRegex((TypeError, ValueError), "concurrency_key"):
                    self.timers.set(session, "a", **invalid)
                with self.assertRaisesRegex((TypeError, ValueError), "'b': concurrency_key"):
                    self.timers.set_many(session, keyed("a") | {"b": invalid})
        self.assertEqual((self.keys(), self.database.backlog().size), ({}, 0))

    def test_run_job_passes_the_stored_or_the_given_key(self):
        job = self.timers.handler()(lambda run, session: run.concurrency_key)
        self.leave_set("a", "stored")
        self.assertEqual(self.database.run_job(job, "a"), "stored")
        self.assertEqual(self.database.run_job(job, "a", concurrency_key="given"), "given")
        self.assertEqual(self.database.run_job(job, "b", data=1, concurrency_key="b"), "b")
        self.assertIsNone(self.database.run_job(job, "a", data=1))

    def test_invalid_limits_are_refused_by_the_decorator(self):
        async def coroutine_function(key):
            pass

        handler = self.timers.handler
        of_asyncio = asyncio_client.Client().rate_limit("crm", 1)
        self.assertRaisesRegex(ValueError, "per_key", handler, per_key=0)
        self.assertRaisesRegex(TypeError, "per_key", handler, per_key="2")
        self.assertRaisesRegex(TypeError, "rate_limit", handler, rate_limit=5)
        self.assertRaisesRegex(TypeError, "same kind", handler, rate_limit=of_asyncio)
        self.assertRaisesRegex(TypeError, "async def", handler, rate_limit=coroutine_function)


class PostgresOutboxTests(SqliteOutboxTests):
    dialect = "postgresql+psycopg"


@slow
class SqliteHandlerTests(OutboxTestCase):
    def effects(self):
        with self.sessions() as session:
            return list(session.scalars(EFFECTS))

    def test_timers_of_a_key_run_in_order_and_each_takes_a_grant(self):
        limit = self.client.rate_limit("crm", **HOURLY)

        @self.timers.handler(per_key=1, rate_limit=limit)
        def remind(run, session):
            session.add(Effect(text=f"{run.concurrency_key} {run.timer}"))

        for after, name in enumerate(("a3", "a2", "a1")):
            self.commit(self.timers.set_many, keyed(name, after=60 * (after + 1)))
        with self.database:
            self.node.advance(hours=1)
        self.assertEqual(self.effects(), ["a a3", "a a2", "a a1"])
        self.assertRaises(RateLimited, limit.acquire, wait=0)

    def test_job_can_set_its_own_timer_with_another_key(self):
        @self.timers.handler(per_key=1)
        def remind(run, session):
            session.add(Effect(text=run.concurrency_key))
            if run.data:
                self.timers.set(session, run.timer, after=0, concurrency_key="b")

        self.commit(self.timers.set, "own", after=60, data=True, concurrency_key="a")
        self.commit(self.timers.set_many, keyed("a2", after=120))
        with self.database:
            self.node.advance(hours=1)
            wait_until(lambda: len(self.effects()) == 3)
        self.assertEqual(sorted(self.effects()), ["a", "a", "b"])

    def test_rate_limit_function_has_the_flask_context_and_leaves_no_session(self):
        scoped = scoped_session(self.sessions, scopefunc=threading.current_thread)
        with flask.Flask("shop").app_context():
            database = Database(self.client, scoped, Base.metadata)
        timers = database.timers("reminders")
        calls = set()

        def quota(key):
            calls.add((key, flask.current_app.name, scoped.scalar(select(1))))

        timers.handler(rate_limit=quota)(lambda run, session: None)
        self.commit(timers.set_many, keyed("a") | {"plain": {"after": 0}})
        with database:
            wait_until(lambda: not timers.list())
        self.assertEqual(calls, {("a", "shop", 1), (None, "shop", 1)})
        wait_until(lambda: not scoped.registry.registry)


class PostgresHandlerTests(SqliteHandlerTests):
    dialect = "postgresql+psycopg"

    def test_busy_key_leaves_room_for_another(self):
        """SQLite would run only one job's transaction at a time."""
        may_finish = threading.Event()
        started = []

        @self.timers.handler(concurrency=3, per_key=2)
        def remind(run, session):
            started.append(run.concurrency_key)
            if run.concurrency_key == "a":
                may_finish.wait(WAIT_SECONDS)

        self.commit(self.timers.set_many, keyed("a1", "a2", "a3", "a4"))
        with self.database:
            try:
                wait_until(lambda: len(started) >= 2)
                self.commit(self.timers.set_many, keyed("b"))
                wait_until(lambda: "b" in started)
                self.assertEqual(started, ["a", "a", "b"])
            finally:
                may_finish.set()


@slow
class AsyncSqliteTests(AsyncTestCase):
    async def run_timers(self, database, rate_limit):
        timers = database.timers("reminders")

        @timers.handler(per_key=1, rate_limit=rate_limit)
        async def remind(run, session):
            session.add(Effect(text=run.concurrency_key))

        async with self.sessions.begin() as session:
            await timers.set(session, "first", after=0, concurrency_key="a")
            await timers.set_many(session, keyed("a2", "a3"))
        async with database:
            await self.until(self.effects, ["a"] * 3)
        with self.assertRaises(RateLimited):
            await self.client.rate_limit("a", **HOURLY).acquire(wait=0)

    @in_loop
    async def test_each_run_takes_a_grant(self):
        await self.run_timers(self.database, self.client.rate_limit("a", **HOURLY))

    @in_loop
    async def test_rate_limit_can_be_an_ordinary_function(self):
        await self.run_timers(self.database, lambda key: self.client.rate_limit(key, **HOURLY))

    @in_loop
    async def test_rate_limit_function_can_query_and_leaves_no_session(self):
        scoped = async_scoped_session(self.sessions, asyncio.current_task)

        async def quota(key):
            await scoped.scalar(select(1))
            return self.client.rate_limit(key or "other", **HOURLY)

        await self.run_timers(AsyncDatabase(self.client, scoped, Base.metadata), quota)
        self.assertEqual(scoped.registry.registry, {})

    @in_loop
    async def test_run_job_passes_the_key(self):
        @self.timers.handler()
        async def remind(run, session):
            return run.concurrency_key

        await self.timers.set(None, "a", after=60, concurrency_key="stored")
        self.assertEqual(await self.database.run_job(remind, "a"), "stored")
        self.assertEqual(await self.database.run_job(remind, "a", concurrency_key="b"), "b")


class AsyncPostgresTests(AsyncSqliteTests):
    dialect = "postgresql+asyncpg"
