"""``Database``, on SQLite and on PostgreSQL."""

import contextlib
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime

from alembic.autogenerate import compare_metadata, produce_migrations, render_python_code
from alembic.migration import MigrationContext
from sqlalchemy import MetaData, create_engine, text
from sqlalchemy.exc import InvalidRequestError, OperationalError
from sqlalchemy.orm import Session, scoped_session, sessionmaker

from tests.integrations.sqlalchemy.support import EFFECTS, Base, DatabaseTestCase, Effect
from tests.selection import slow
from tests.support.waiting import WAIT_SECONDS, wait_until
from uring.client import GiveUp, LockTimeout, Snooze
from uring.client.sync import Client
from uring.integrations.sql import outbox_sweeper
from uring.integrations.sql.outbox_table import OutboxTable
from uring.integrations.sqlalchemy import Database

DUE = datetime(2030, 1, 1, 3, tzinfo=UTC)


@slow
class SqliteTests(DatabaseTestCase):
    def setUp(self):
        super().setUp()
        self.engine = create_engine(self.url)
        self.addCleanup(self.engine.dispose)
        self.client, self.sessions = self.enterContext(Client()), sessionmaker(self.engine)
        self.database = Database(self.client, self.sessions, Base.metadata)
        self.timers = self.database.timers("reminders")
        Base.metadata.create_all(self.engine)

    def effects(self):
        with self.sessions() as session:
            return list(session.scalars(EFFECTS))

    def stored(self):
        return {timer.name: timer.data for timer in self.timers.list()}

    def leave_behind(self, change, *arguments, **options):
        """The session joins a transaction, so it cannot relay after the real commit."""
        with self.engine.begin() as connection, Session(connection) as session:
            change(session, *arguments, **options)
            session.commit()

    def test_only_committed_changes_take_effect(self):
        self.timers.set(None, "kept", after=60)
        with self.sessions() as session:
            self.timers.set(session, "rolled back", after=60)
            session.rollback()
            self.timers.set_many(session, {"a": {"after": 60, "data": 1}})
            with contextlib.suppress(KeyError), session.begin_nested():
                self.timers.cancel(session, "kept")
                raise KeyError
            with session.begin_nested():
                self.timers.set(session, "kept", after=60, data=2, replace=False)
            self.assertEqual(self.stored(), {"kept": None})
            session.commit()
        self.assertEqual((self.stored(), self.database.backlog()), ({"a": 1, "kept": None}, (0, 0)))

    def test_commit_of_a_joined_session_is_not_the_real_commit(self):
        with self.engine.connect() as connection, connection.begin() as outer:
            database = Database(self.client, sessionmaker(connection), Base.metadata)
            with Session(connection) as session:
                database.timers("reminders").set(session, "a", after=60)
                session.commit()
            self.assertEqual(self.stored(), {})
            database.apply_timer_changes()
            self.assertEqual(self.stored(), {"a": None})
            outer.rollback()

    def test_worker_without_jobs_relays_until_it_is_stopped(self):
        self.leave_behind(self.timers.set, "a", after=60)
        self.assertEqual(self.database.backlog().size, 1)
        running = self.enterContext(ThreadPoolExecutor(1)).submit(self.database.run)
        try:
            wait_until(self.stored)
            self.assertFalse(running.done())
        finally:
            self.database.stop()
        running.result(WAIT_SECONDS)

    def test_worker_warns_once_about_database_errors_and_keeps_relaying(self):
        errors = [OperationalError("SELECT", {}, OSError("connection lost")) for _ in range(3)]
        reserve_leftovers = OutboxTable.reserve_leftovers

        def reserve_or_fail(table):
            if errors:
                raise errors.pop()
            return reserve_leftovers(table)

        self.patch(OutboxTable, "reserve_leftovers", reserve_or_fail)
        self.patch(outbox_sweeper, "SWEEP_SECONDS", 0.1)
        self.leave_behind(self.timers.set, "a", after=60)
        with self.assertLogs("uring.sqlalchemy", "WARNING") as logs, self.database:
            wait_until(self.stored)
        (warning,) = logs.output
        self.assertIn("connection lost", warning)

    def test_set_that_the_token_may_not_write_does_not_block_other_sets(self):
        """There are many such sets, because each database returns the rows in its own order."""
        names = [*"abcde", "reminders", *"vwxyz"]

        def set_timers(session):
            for name in names:
                self.database.timers(name).set(session, "a", after=60)

        self.leave_behind(set_timers)
        with self.engine.begin() as connection:  # so that all rows are in the first batch
            connection.execute(text("UPDATE uring_outbox SET created = created - 5000"))
        admin = self.enterContext(Client(token=self.client.add_token("admin")["token"]))
        token = admin.add_token("write", "worker", ["timers/reminders/"])["token"]
        database = Database(self.enterContext(Client(token=token)), self.sessions, Base.metadata)
        with self.assertLogs("uring.sqlalchemy", "WARNING") as logs, database:
            wait_until(lambda: logs.output and database.backlog().size < len(names))
        self.assertIsNotNone(admin.timers("reminders").get("a"))

    def test_scoped_session_and_prefix_are_supported(self):
        scoped = scoped_session(self.sessions)
        self.addCleanup(scoped.remove)
        Database(self.client, scoped, Base.metadata, prefix="test.").timers("a").set(
            scoped, "b", after=60
        )
        scoped.commit()
        self.assertIsNotNone(self.client.timers("test.a").get("b"))

    def test_sessions_without_autobegin_are_supported(self):
        self.sessions.configure(autobegin=False)
        job = self.timers.handler()(lambda run, session: run.data)
        with self.sessions.begin() as session:
            self.timers.set(session, "a", after=60, data=17)
        self.assertEqual((self.stored(), self.database.run_job(job, "a")), ({"a": 17}, 17))

    def test_waiting_cancellation_skips_the_job(self):
        @self.timers.handler()
        def remind(run, session):
            session.add(Effect(text=run.timer))

        self.timers.set_many(None, {"a": {"after": 0}, "b": {"after": 0}})
        self.leave_behind(self.timers.cancel, "a")
        with self.database:
            wait_until(lambda: not self.stored())
        self.assertEqual(self.effects(), ["b"])

    def test_snooze_backoff_and_give_up_roll_back_and_retry_runs_again(self):
        outcomes, delays = [Snooze(0), KeyError(), GiveUp("no")], []

        @self.timers.handler(retries=5, backoff=lambda failures: delays.append(failures) or 0)
        def remind(run, session):
            session.add(Effect(text=f"{len(outcomes)} left"))
            session.flush()
            self.timers.set(session, f"{len(outcomes)} left", after=3600)
            if outcomes:
                raise outcomes.pop(0)

        self.timers.set(None, "a", after=0)
        with self.database:
            wait_until(lambda: self.timers.get("a").failed)
            self.assertEqual((self.effects(), delays), ([], [1]))
            self.assertTrue(self.timers.retry("a"))
            wait_until(lambda: self.stored() == {"0 left": None})
        self.assertEqual(self.effects(), ["0 left"])

    def test_second_attempt_of_a_run_has_no_effect(self):
        @self.database.schedule(cron="0 3 * * *")
        def nightly(run, session):
            session.add(Effect(text="once"))
            return 17

        results = [self.database.run_job(nightly, due=DUE) for _ in range(2)]
        self.assertEqual((results, self.effects()), ([17, None], ["once"]))

    def test_job_cannot_commit_or_roll_back_its_session(self):
        @self.timers.handler()
        def remind(run, session):
            session.add(Effect(text="partial"))
            getattr(session, run.data)()

        for method in "commit", "rollback", "close":
            self.assertRaises(InvalidRequestError, self.database.run_job, remind, "a", data=method)
        self.assertEqual(self.effects(), [])

    def test_job_cannot_commit_the_connection_of_its_session(self):
        failures = [KeyError()]

        @self.database.schedule(every=60)
        def bill(run, session):
            session.add(Effect(text="first half"))
            session.flush()
            if failures:
                with contextlib.suppress(InvalidRequestError):
                    session.connection().commit()
                raise failures.pop()
            session.add(Effect(text="second half"))

        self.assertRaises(KeyError, self.database.run_job, bill, due=DUE)
        self.assertEqual(self.effects(), [])
        self.database.run_job(bill, due=DUE)
        self.assertEqual(self.effects(), ["first half", "second half"])

    def test_old_rows_of_runs_are_deleted(self):
        job = self.timers.handler()(lambda run, session: None)
        self.database.run_job(job, "a", data=None)
        with self.engine.begin() as connection:
            connection.execute(text("UPDATE uring_fence SET used = '2020-01-01'"))
        self.database.run_job(job, "b", data=None)
        with self.engine.begin() as connection:
            keys = connection.scalars(text('SELECT "key" FROM uring_fence')).all()
        self.assertEqual(keys, ["timers/reminders/timer/b"])

    def test_next_holder_waits_for_the_transaction_and_a_rollback_undoes_the_block(self):
        with self.sessions() as first, self.sessions() as second:
            with self.database.lock(first, "a"):
                first.add(Effect(text="first"))
            with self.assertRaises(LockTimeout), self.database.lock(second, "a", wait=0.3):
                pass
            first.rollback()
            with self.database.lock(second, "a", wait=WAIT_SECONDS):
                second.add(Effect(text="second"))
            second.commit()
        self.assertEqual(self.effects(), ["second"])

    def test_missing_table_is_an_error_that_leaves_the_transaction_usable(self):
        Base.metadata.tables["uring_outbox"].drop(self.engine)
        with self.sessions.begin() as session:
            with self.assertRaisesRegex(InvalidRequestError, "create_all"):
                self.timers.set(session, "a", after=60)
            session.add(Effect(text="usable"))
        self.assertEqual(self.effects(), ["usable"])
        self.assertRaisesRegex(InvalidRequestError, "uring_outbox", self.database.run)

    def test_mistakes_get_clear_errors(self):
        async def coroutine(run, session): ...

        declare = self.timers.handler()
        self.assertRaisesRegex(TypeError, "session first", self.timers.set, "a", "b", after=1)
        self.assertRaisesRegex(TypeError, "run and session", declare, lambda run: None)
        self.assertRaisesRegex(TypeError, "async def", declare, coroutine)
        self.assertRaisesRegex(TypeError, "backoff", self.timers.handler, backoff=5)
        self.assertRaisesRegex(ValueError, "cron", self.database.schedule)
        declare(lambda run, session: None)
        self.assertRaisesRegex(ValueError, "twice", declare, lambda run, session: None)

    def test_alembic_generates_the_tables_and_then_finds_no_difference(self):
        with self.engine.begin() as connection:
            context = MigrationContext.configure(connection, opts={"compare_type": True})
            self.assertEqual(compare_metadata(context, Base.metadata), [])
            Base.metadata.drop_all(connection)
            code = render_python_code(produce_migrations(context, Base.metadata).upgrade_ops)
        self.assertIn("create_table('uring_fence'", code)
        self.assertIn("create_table('uring_outbox'", code)
        self.assertNotIn("uring.", code)


class PostgresTests(SqliteTests):
    dialect = "postgresql+psycopg"

    def test_tables_follow_the_schema_of_the_metadata(self):
        metadata = MetaData(schema="Shop")
        database = Database(self.client, self.sessions, metadata)
        with self.engine.begin() as connection:
            Base.metadata.drop_all(connection)
            connection.execute(text('CREATE SCHEMA "Shop"'))
            metadata.create_all(connection)
        with self.sessions.begin() as session, database.lock(session, "a"):
            database.timers("reminders").set(session, "a", after=60)
        self.assertEqual(self.stored(), {"a": None})

    def test_autocommit_is_refused_for_jobs(self):
        sessions = sessionmaker(self.engine.execution_options(isolation_level="AUTOCOMMIT"))
        database = Database(self.client, sessions, Base.metadata)
        job = database.schedule(every=1)(lambda run, session: None)
        self.assertRaisesRegex(InvalidRequestError, "AUTOCOMMIT", database.run_job, job)
