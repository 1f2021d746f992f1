"""uring never waits for its caller's connection or locks, and leaves nothing in a pool."""

import os
import signal
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

from sqlalchemy import StaticPool, event, make_url, text
from sqlalchemy.exc import DataError, InternalError, InvalidRequestError, OperationalError
from sqlalchemy.orm import sessionmaker

from tests.integrations.sqlalchemy.outbox_support import OutboxTestCase
from tests.integrations.sqlalchemy.support import EFFECTS, Base, Effect
from tests.selection import slow
from tests.support.waiting import WAIT_SECONDS, wait_until
from uring.integrations.sql import backend, deadlines, steering
from uring.integrations.sql.outbox import Outbox
from uring.integrations.sqlalchemy import Database

SERVER = text("SELECT pg_backend_pid()")


class ConnectionsTestCase(OutboxTestCase):
    def use(self, engine):
        self.sessions = sessionmaker(engine)
        self.database = Database(self.client, self.sessions, Base.metadata)
        self.timers = self.database.timers("reminders")


class OpenTransactionTests(ConnectionsTestCase):
    def test_cancel_many_finds_a_transaction_that_another_thread_has_begun(self):
        with self.sessions() as session, ThreadPoolExecutor(1) as dependency:
            dependency.submit(session.scalar, EFFECTS).result()
            self.timers.set(session, "a", after=60)
            self.assertRaises(InvalidRequestError, self.timers.cancel_many, "")

    def test_cancel_many_is_refused_in_a_savepoint_and_in_an_implicit_transaction(self):
        with self.sessions() as session:
            session.add(Effect(text="not flushed"))
            self.assertRaises(InvalidRequestError, self.timers.cancel_many, "")
            with session.begin_nested():
                self.assertRaises(InvalidRequestError, self.timers.cancel_many, "")
            self.assertRaises(InvalidRequestError, self.timers.cancel_many, "")

    def test_cancel_many_works_after_the_commit_and_in_its_event(self):
        with self.sessions() as session:
            self.timers.set_many(session, {name: {"after": 60} for name in "abc"})
            event.listen(session, "after_commit", lambda _: self.timers.cancel_many("a"))
            session.commit()
            self.timers.cancel_many("b")
        self.assertEqual(self.stored(), {"c": None})

    def test_cancel_many_ignores_the_outer_transaction_of_a_test(self):
        connection = self.enterContext(self.engine.connect())
        connection.begin()
        self.use(connection)
        self.commit(self.timers.set, "a", after=60)
        self.assertEqual(self.timers.cancel_many(""), 1)

    def test_committed_change_under_the_callers_lock_is_triggered_despite_a_rollback(self):
        self.leave_behind(self.timers.set, "a", after=60, data="committed")
        with self.sessions() as session:
            self.timers.set(session, "a", after=60, data="rolled back")
            self.assertTrue(self.timers.trigger("a"))
        self.relay()
        self.assertEqual(self.stored(), {"a": "committed"})

    @slow
    def test_trigger_does_not_send_a_change_that_is_rolled_back(self):
        with self.sessions() as session:
            self.timers.set(session, "a", after=60)
            self.assertFalse(self.timers.trigger("a"))
        self.assertEqual(self.stored(), {})


class SingleConnectionTests(ConnectionsTestCase):
    @slow
    def test_immediate_calls_neither_commit_nor_roll_back_the_callers_transaction(self):
        engine = self.new_engine(
            "sqlite://", poolclass=StaticPool, connect_args={"check_same_thread": False}
        )
        Base.metadata.create_all(engine)
        self.use(engine)
        for name, end in ("lost", "rollback"), ("kept", "commit"):
            with self.sessions() as session:
                session.add(Effect(text=name))
                session.flush()
                self.timers.trigger("a")
                self.timers.set(None, "b", after=60)
                getattr(session, end)()
        with self.sessions() as session:
            self.assertEqual(session.scalars(EFFECTS).all(), ["kept"])

    def test_worker_refuses_a_factory_that_is_bound_to_a_connection(self):
        self.use(self.enterContext(self.engine.connect()))
        with self.assertRaisesRegex(RuntimeError, "bound to one connection"), self.database:
            pass


@slow
class PostgresTests(OpenTransactionTests):
    dialect = "postgresql+psycopg"

    def use_pool_of_one(self):
        engine = self.new_engine(self.url, pool_size=1, max_overflow=0, pool_timeout=WAIT_SECONDS)
        self.use(engine)
        return engine

    def test_trigger_does_not_read_the_rows_of_other_timers(self):
        with self.sessions.begin() as session:
            self.timers.set(session, "other", after=60)
            with mock.patch.object(steering, "read_names", side_effect=AssertionError):
                self.assertFalse(self.timers.trigger("a"))

    def test_caller_that_holds_the_whole_pool_can_trigger_a_waiting_change(self):
        self.leave_behind(self.timers.set, "a", after=60)
        self.use_pool_of_one()
        with self.sessions.begin() as session:
            session.execute(EFFECTS)
            self.assertTrue(self.timers.trigger("a"))
            self.assertEqual(self.database.health().problems, [])

    def test_immediate_calls_work_in_a_transaction_that_has_failed(self):
        self.timers.set(None, "a", after=60)
        with self.sessions() as session:
            self.timers.set(session, "b", after=60)
            self.assertRaises(DataError, session.execute, text("SELECT 1 / 0"))
            self.assertTrue(self.timers.trigger("a"))

    def test_setting_of_a_job_does_not_reach_the_next_job(self):
        self.use_pool_of_one()

        @self.timers.handler()
        def job(run, session):
            found = session.scalar(text("SELECT current_setting('app.tenant', true)"))
            session.execute(text(run.data))
            return found

        for statement in "SET app.tenant = acme", "SELECT set_config('app.tenant', 'acme', false)":
            self.database.run_job(job, "a", data=statement)
            self.assertIsNone(self.database.run_job(job, "b", data="SELECT 1"))

    def test_job_can_switch_to_a_schema_without_the_tables(self):
        self.sql("CREATE SCHEMA acme")

        @self.timers.handler()
        def job(run, session):
            session.execute(text("SET LOCAL search_path = acme"))

        self.timers.set(None, "a", after=0)
        with self.database:
            wait_until(lambda: all(each.error for each in self.timers.list()))
        self.assertEqual(self.stored(), {})

    def test_statement_without_an_answer_raises(self):
        self.enterContext(mock.patch.object(deadlines, "TICK_SECONDS", 0.05))
        self.enterContext(mock.patch.object(backend.Connection, "statement_seconds", 0.1))
        with self.engine.begin() as blocker:
            blocker.execute(text("LOCK TABLE uring_outbox"))
            with self.assertRaises(OperationalError) as caught:
                self.database.backlog()
        self.assertIn("uring closed the connection", caught.exception.__notes__[0])

    def test_ping_of_a_silent_connection_leads_to_a_new_connection(self):
        self.enterContext(mock.patch.object(deadlines, "TICK_SECONDS", 0.05))
        engine = self.new_engine(self.url, pool_pre_ping=True)
        self.use(engine)
        with engine.connect() as connection:
            server = connection.scalar(SERVER)
        os.kill(server, signal.SIGSTOP)
        self.addCleanup(os.kill, server, signal.SIGCONT)
        with mock.patch.object(backend.Connection, "statement_seconds", 2):
            self.assertEqual(self.database.backlog().size, 0)

    def test_reservation_selects_its_rows_once_although_the_statistics_show_an_empty_outbox(self):
        timers = {str(number): {"after": 60} for number in range(100)}
        self.sql("ALTER TABLE uring_outbox SET (autovacuum_enabled = off)")
        self.leave_behind(self.timers.set_many, timers)
        self.sql("DELETE FROM uring_outbox")
        self.sql("ANALYZE uring_outbox")
        self.leave_behind(self.timers.set_many, timers)
        sent = []
        event.listen(self.engine, "before_cursor_execute", lambda *given: sent.append(given[2:4]))
        table = Outbox(self.database._application.backend).table
        table.reserve(table.digests(), 0, force=True)
        with self.engine.begin() as connection:
            statement, parameters = sent[-1]
            plan = connection.exec_driver_sql(f"EXPLAIN ANALYZE {statement}", parameters)
            [locking] = [line for line in plan.scalars() if "LockRows" in line]
        self.assertIn("loops=1)", locking)

    def test_worker_does_not_start_with_a_wrong_user_or_database(self):
        for wrong in {"username": "nobody"}, {"database": "missing"}:
            self.use(self.new_engine(make_url(self.url).set(**wrong)))
            with self.assertRaisesRegex(OperationalError, "does not exist"), self.database:
                pass

    def test_forked_child_does_not_inherit_the_connection_that_uring_has_opened(self):
        engine = self.use_pool_of_one()
        self.database.backlog()
        child = os.fork()
        if not child:
            os._exit(engine.pool.checkedin())
        self.assertEqual((os.waitpid(child, 0)[1], engine.pool.checkedin()), (0, 1))

    def test_connection_whose_commit_is_refused_as_read_only_leaves_the_pool(self):
        engine = self.use_pool_of_one()
        self.sql(
            "CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql "
            "AS 'BEGIN RAISE read_only_sql_transaction; END'"
        )
        self.sql(
            "CREATE CONSTRAINT TRIGGER refuse AFTER UPDATE ON uring_outbox "
            "INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION refuse()"
        )
        self.leave_behind(self.timers.set, "a", after=60)
        with engine.connect() as connection:
            demoted = connection.scalar(SERVER)
        self.assertRaises(InternalError, self.timers.cancel, None, "a")
        with engine.connect() as connection:
            self.assertNotEqual(connection.scalar(SERVER), demoted)

    def test_failed_rollback_does_not_take_another_connection_from_the_pool(self):
        engine = self.use_pool_of_one()
        detached = []
        event.listen(engine, "detach", lambda *given: detached.append(given))
        with (
            self.assertRaises(ZeroDivisionError),
            self.database._application.backend.connect() as own,
        ):
            [(server,)] = own.execute(SERVER.text)
            self.sql(f"SELECT pg_terminate_backend({server}, 60000)")
            raise ZeroDivisionError
        self.assertEqual(detached, [])
