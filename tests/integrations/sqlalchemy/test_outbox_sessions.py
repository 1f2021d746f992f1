"""Rows reach the table that relays read, whatever the session is bound to."""

from contextvars import ContextVar

from sqlalchemy import Column, Integer, MetaData, Table, text
from sqlalchemy.exc import InvalidRequestError
from sqlalchemy.orm import Session, sessionmaker

from tests.integrations.sqlalchemy.outbox_support import OutboxTestCase
from tests.integrations.sqlalchemy.support import EFFECTS, Base, Effect
from tests.selection import slow
from uring.integrations.sqlalchemy import Database


@slow
class SqliteTests(OutboxTestCase):
    def test_session_of_another_database_is_refused(self):
        other = self.new_engine(self.new_url())
        Base.metadata.create_all(other)
        with Session(other) as session, self.assertRaisesRegex(InvalidRequestError, "another data"):
            self.timers.set(session, "a", after=60)

    def test_second_engine_of_the_same_database_is_accepted(self):
        with Session(self.new_engine(self.url)) as session, session.begin():
            self.timers.set(session, "a", after=60)
        self.assertEqual(self.stored(), {"a": None})

    def test_binds_choose_the_database_of_the_metadata(self):
        reports = Table("reports", MetaData(), Column("id", Integer))
        binds = {Base: self.engine, reports: self.new_engine(self.new_url())}
        sessions = sessionmaker(binds=binds)
        database = Database(self.client, sessions, Base.metadata)
        timers = database.timers("reminders")
        job = timers.handler()(lambda run, session: session.add(Effect(text=run.timer)))
        with sessions.begin() as session, database.lock(session, "lock"):
            timers.set(session, "a", after=60)
        self.assertEqual(self.stored(), {"a": None})
        database.run_job(job, "a")
        with sessions() as session:
            self.assertEqual(list(session.scalars(EFFECTS)), ["a"])

    def test_ambiguous_binds_get_an_error_that_names_the_remedy(self):
        outbox = Base.metadata.tables["uring_outbox"]
        fence = Base.metadata.tables["uring_fence"]
        binds = {fence: self.engine, Effect: self.new_engine(self.new_url())}
        database = Database(self.client, sessionmaker(binds=binds), Base.metadata)
        self.assertRaisesRegex(InvalidRequestError, "to its binds", database.backlog)
        sessions = sessionmaker(binds=binds | {outbox: self.engine})
        self.assertEqual(Database(self.client, sessions, Base.metadata).backlog().size, 0)


class PostgresTests(SqliteTests):
    dialect = "postgresql+psycopg"

    def add_tenant(self):
        self.sql("CREATE SCHEMA acme")
        engine = self.engine.execution_options(schema_translate_map={None: "acme"})
        Base.metadata.create_all(engine)
        return engine

    def assert_relayed_later(self):
        self.assertEqual(self.sql("SELECT name FROM public.uring_outbox"), [("a",)])
        self.relay()
        self.assertEqual(self.stored(), {"a": None})

    def test_tenant_with_a_translated_schema_writes_to_the_shared_table(self):
        self.leave_behind(self.timers.set, "a", after=60, bind=self.add_tenant())
        self.assert_relayed_later()

    def test_tenant_with_a_search_path_writes_to_the_shared_table(self):
        def set_as_tenant(session):
            session.execute(text("SET LOCAL search_path = acme"))
            self.timers.set(session, "a", after=60)

        self.add_tenant()
        self.leave_behind(set_as_tenant)
        self.assert_relayed_later()

    def test_tenant_in_a_context_variable_writes_to_the_shared_table(self):
        current = ContextVar("engine", default=self.engine)
        database = Database(self.client, lambda: Session(current.get()), Base.metadata)
        previous = current.set(self.add_tenant())
        self.leave_behind(database.timers("reminders").set, "a", after=60, bind=current.get())
        current.reset(previous)
        self.assert_relayed_later()
