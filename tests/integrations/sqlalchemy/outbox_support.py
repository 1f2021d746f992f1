"""A ``Database`` whose relays can be interrupted, and whose cluster can be full."""

from contextlib import contextmanager, suppress
from unittest import mock

from sqlalchemy import create_engine, text
from sqlalchemy.orm import Session, sessionmaker

from tests.integrations.sqlalchemy.support import Base, DatabaseTestCase
from uring.client.calls.keys import KeyCalls
from uring.client.sync import Client
from uring.errors import DiskFull
from uring.integrations.sql.outbox_table import OutboxTable
from uring.integrations.sqlalchemy import Database


class Killed(Exception):
    pass


@contextmanager
def full_cluster(admitted=None):
    """Refuse each transaction that stores a key, unless it has the operation ``admitted``."""
    write = KeyCalls._write

    async def write_unless_it_grows(calls, name, fields, *arguments):
        operations = [*fields.get("then", ()), *fields.get("else", ())]
        if any("Put" in each for each in operations) and admitted not in operations:
            raise DiskFull("the disk is nearly full")
        return await write(calls, name, fields, *arguments)

    with mock.patch.object(KeyCalls, "_write", write_unless_it_grows):
        yield


class OutboxTestCase(DatabaseTestCase):
    def setUp(self):
        super().setUp()
        self.engine = self.new_engine(self.url)
        self.client = self.enterContext(Client())
        self.sessions = sessionmaker(self.engine)
        self.database = Database(self.client, self.sessions, Base.metadata)
        self.timers = self.database.timers("reminders")
        self.plain = self.client.timers("reminders")
        Base.metadata.create_all(self.engine)

    def new_engine(self, url, **options):
        engine = create_engine(url, **options)
        self.addCleanup(engine.dispose)
        return engine

    def sql(self, statement):
        with self.engine.begin() as connection:
            result = connection.execute(text(statement))
            return list(result) if result.returns_rows else []

    def stored(self):
        return {timer.name: timer.data for timer in self.timers.list()}

    def commit(self, change, *arguments, **options):
        with self.sessions.begin() as session:
            change(session, *arguments, **options)

    def leave_behind(self, change, *arguments, bind=None, **options):
        """The session joins a transaction, so it cannot relay after the real commit."""
        with (bind or self.engine).begin() as connection, Session(connection) as session:
            change(session, *arguments, **options)
            session.commit()

    def relay(self):
        self.database.apply_timer_changes()

    def relay_and_die(self):
        """Stop between the cluster's commit and the DELETE."""
        with mock.patch.object(OutboxTable, "delete", side_effect=Killed), suppress(Killed):
            self.relay()

    def finish(self, name):
        """Remove a timer behind the outbox's back, as the end of its run does."""
        self.assertTrue(self.plain.cancel(name))
