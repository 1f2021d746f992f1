"""What ``program.py`` needs, from blocking SQLAlchemy."""

from contextlib import contextmanager

from sqlalchemy import MetaData, create_engine, text
from sqlalchemy.orm import sessionmaker

from tests.long.outbox import TIMERS, TTL_SECONDS
from uring.client.sync import Client
from uring.integrations.sqlalchemy import Database

engine, metadata = create_engine("postgresql+psycopg://"), MetaData()
Session = sessionmaker(engine)
database = Database(Client(), Session, metadata)


class Transaction:
    def __init__(self, session):
        self._session, self.savepoint = session, session.begin_nested

    def change(self, set_name, method, *arguments, **options):
        getattr(database.timers(set_name), method)(self._session, *arguments, **options)

    def execute(self, statement):
        result = self._session.execute(text(statement))
        return result.all() if result.returns_rows else []


@contextmanager
def begin():
    with Session.begin() as session:
        yield Transaction(session)


def run(function):
    function()


def migrate():
    metadata.create_all(engine)


def work(job, **options):
    handler = database.timers(TIMERS, ttl=TTL_SECONDS).handler(**options)
    handler(lambda run, session: job(run, Transaction(session)))
    database.run()
