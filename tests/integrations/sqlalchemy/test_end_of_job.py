"""``on_give_up``, ``shutdown_timeout`` and ``only``."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from queue import SimpleQueue
from unittest import mock

from sqlalchemy import event, text

from contrib.cluster import free_ports
from tests.integrations.sqlalchemy.asyncio_support import AsyncTestCase, in_loop
from tests.integrations.sqlalchemy.outbox_support import OutboxTestCase
from tests.integrations.sqlalchemy.support import Base, Effect
from tests.selection import slow
from tests.support.probes import probe
from tests.support.waiting import WAIT_SECONDS, wait_until
from uring.client.jobs.timers.attempts.release import OwnRelease
from uring.client.sync import Client, GiveUp
from uring.integrations.sql import outbox_sweeper
from uring.integrations.sqlalchemy import Database


def fail(run, session):
    session.add(Effect(text="job"))
    raise OSError("no")


def note(run, error, session):
    session.add(Effect(text=f"{run.timer}: {error}"))


class EndOfJobTestCase(OutboxTestCase):
    def effects(self):
        return [each for (each,) in self.sql("SELECT text FROM effects")]

    def run_in_thread(self, database, **options):
        pool = self.enterContext(ThreadPoolExecutor(1))
        self.addCleanup(database.stop)
        return pool.submit(database.run, **options)


class GiveUpTests(EndOfJobTestCase):
    @slow
    def test_atomic_callback_takes_effect_once_and_does_not_block_the_retry(self):
        attempts = []
        queue_result = OwnRelease.queue_result

        def lose_first_success(release, begun, result):
            if begun.given_up is not None and begun.attempts == 1:
                result = result._replace(error="interrupted: lost")
            attempts.append(begun.given_up is not None)
            queue_result(release, begun, result)

        self.enterContext(mock.patch.object(OwnRelease, "queue_result", lose_first_success))
        self.timers.on_give_up(note)
        self.timers.handler(fail)
        self.timers.set(None, "a", after=0)
        with self.database:
            wait_until(lambda: len(attempts) == 3)
            self.assertEqual(self.effects(), ["a: OSError: no"])
            self.timers.retry("a")
            wait_until(lambda: len(attempts) == 6)
        self.assertEqual((attempts, len(self.effects())), ([False, True, True] * 2, 2))

    @slow
    def test_callback_of_a_handler_without_a_session_gets_none(self):
        errors = SimpleQueue()
        self.timers.handler(atomic=False)(lambda run: 1 / 0)
        self.assertRaises(TypeError, self.timers.on_give_up, note)
        with self.database:
            self.timers.on_give_up(lambda run, error: errors.put(error))
            wait_until(lambda: list(self.client.keys("timers/reminders/give_up/worker/")))
            self.timers.set(None, "a", after=0)
            self.assertIn("ZeroDivisionError", errors.get(timeout=WAIT_SECONDS))

    @slow
    def test_advance_waits_for_the_callback(self):
        self.timers.handler(fail)
        self.timers.on_give_up(note)
        self.timers.set(None, "a", after=3600)
        with self.database:
            self.node.advance(hours=1)
            self.assertEqual(self.effects(), ["a: OSError: no"])

    @slow
    def test_callback_is_skipped_if_the_job_has_committed(self):
        queue_result = OwnRelease.queue_result

        def fail_after_the_commit(release, begun, result):
            if begun.given_up is None:
                result = result._replace(error="OSError: late")
            queue_result(release, begun, result)

        self.enterContext(mock.patch.object(OwnRelease, "queue_result", fail_after_the_commit))
        self.timers.handler(lambda run, session: session.add(Effect(text="job")))
        self.timers.on_give_up(note)
        self.timers.set(None, "a", after=3600)
        with self.assertLogs("uring") as logs, self.database:
            self.node.advance(hours=1)
        self.assertEqual((self.effects(), self.timers.get("a").error), (["job"], "OSError: late"))
        self.assertIn("on_give_up is skipped", str(logs.output))

    def test_second_callback_is_refused(self):
        self.timers.on_give_up(note)
        self.assertRaises(ValueError, self.timers.on_give_up, note)


@slow
class OpenAttemptTests(EndOfJobTestCase):
    dialect = "postgresql+psycopg"

    def give_up_with_open_attempt(self, end):
        """Call ``end`` with a connection that has recorded the run, once the callback waits."""
        self.engine.update_execution_options(isolation_level="REPEATABLE READ")
        self.timers.on_give_up(note)

        @self.timers.handler
        def job(run, session):
            row = session.execute(text("SELECT * FROM uring_fence")).mappings().one()
            session.rollback()
            attempt.execute(Base.metadata.tables["uring_fence"].insert().values(**row))
            raise GiveUp("no")

        self.timers.set(None, "a", after=0)
        with self.database, self.engine.connect() as attempt:
            wait_until(
                lambda: self.effects() or self.sql("SELECT 1 FROM pg_locks WHERE NOT granted")
            )
            end(attempt)
            wait_until(lambda: not list(self.client.keys("timers/reminders/give_up/timer/")))

    def test_callback_is_skipped_if_the_attempt_commits(self):
        self.give_up_with_open_attempt(lambda attempt: attempt.commit())
        self.assertEqual(self.effects(), [])

    def test_callback_is_called_if_the_attempt_rolls_back(self):
        self.give_up_with_open_attempt(lambda attempt: attempt.rollback())
        self.assertEqual(len(self.effects()), 1)


class WorkerTests(EndOfJobTestCase):
    def hanging_jobs(self, database):
        """Return a queue that gets an entry when a timer's job or an item's handler hangs."""
        begun = SimpleQueue()
        is_released = threading.Event()
        self.release = is_released.set

        def hang(held):
            begun.put(held)
            is_released.wait()

        accounts = database.assignments("accounts", count=1)
        Base.metadata.create_all(self.engine)
        accounts.handler(hang)
        accounts.add(None, "a")
        database.timers("reminders").handler(atomic=False, max_attempts=1)(hang)
        self.plain.set("a", after=0)
        return begun

    @slow
    def test_run_returns_at_the_timeout_although_jobs_and_items_hang(self):
        database = Database(self.client, self.sessions, Base.metadata, shutdown_timeout=0.1)
        begun = self.hanging_jobs(database)
        running = self.run_in_thread(database)
        self.addCleanup(self.release)
        held = [begun.get(timeout=WAIT_SECONDS) for _ in range(2)]
        database.stop()
        running.result(WAIT_SECONDS)
        self.assertEqual([each.is_held for each in held], [False, False])
        wait_until(lambda: not self.client.get("timers/reminders/run/a"))
        self.assertFalse(self.plain.get("a").failed)

    def test_neither_run_nor_close_waits_for_a_silent_database(self):
        is_hanging = threading.Event()
        is_released = threading.Event()

        @event.listens_for(self.engine, "before_cursor_execute")
        def hang(connection, cursor, statement, *_):
            if "claimed_until" in statement:
                is_hanging.set()
                is_released.wait()
                raise OSError("connection lost")

        def run():
            with client:
                database.run()

        self.patch(outbox_sweeper, "SILENCE_SECONDS", 2 * WAIT_SECONDS)
        client = Client(timeout=2 * WAIT_SECONDS)
        database = Database(client, self.sessions, Base.metadata, shutdown_timeout=0.1)
        running = self.enterContext(ThreadPoolExecutor(1)).submit(run)
        self.addCleanup(is_released.set)
        self.addCleanup(database.stop)
        wait_until(is_hanging.is_set)
        database.stop()
        running.result(WAIT_SECONDS)

    @slow
    def test_draining_worker_is_not_ready(self):
        [port] = free_ports(1)
        begun = self.hanging_jobs(self.database)
        self.run_in_thread(self.database, health_port=port)
        self.addCleanup(self.release)  # before the worker is awaited
        begun.get(timeout=WAIT_SECONDS)
        wait_until(lambda: probe(port, "/readyz") == (200, []))
        self.database.stop()
        self.assertEqual(probe(port, "/readyz"), (503, ["the worker is shutting down"]))

    def test_only_without_names_is_refused(self):
        self.timers.handler(fail)
        running = self.run_in_thread(self.database, only=[])
        error = self.assertRaises(ValueError, running.result, WAIT_SECONDS)
        self.assertIn("pass None", str(error))

    @slow
    def test_only_the_named_sets_run_and_the_relay_serves_all(self):
        database = Database(self.client, self.sessions, Base.metadata, prefix="staging.")
        sets = {name: database.timers(name) for name in ("mails", "exports")}
        for each in sets.values():
            each.handler(lambda run, session: session.add(Effect(text=run.name)))
            self.leave_behind(each.set, "a", after=0)
        error = self.assertRaises(ValueError, database.run, only=["staging.mails"])
        self.assertIn("exports, mails", str(error))
        self.assertRaises(TypeError, database.run, only="mails")
        self.run_in_thread(database, only=["mails"])
        wait_until(lambda: self.effects() and sets["exports"].get("a"))
        self.assertEqual(self.effects(), ["staging.mails"])
        self.assertEqual(list(self.client.keys("timers/staging.exports/worker/")), [])


class AsyncioTests(AsyncTestCase):
    @slow
    @in_loop
    async def test_async_callback_commits_its_session(self):
        @self.timers.handler
        async def job(run, session):
            await asyncio.sleep(0)
            raise OSError("no")

        @self.timers.on_give_up
        async def callback(run, error, session):
            note(run, error, session)

        await self.timers.set(None, "a", after=0)
        async with self.database:
            await self.until(self.effects, ["a: OSError: no"])
