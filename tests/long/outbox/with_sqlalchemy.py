"""What ``program.py`` needs, from blocking SQLAlchemy."""

import os
from contextlib import contextmanager

from sqlalchemy import MetaData, create_engine, text
from sqlalchemy.orm import sessionmaker

from tests.long.outbox import ITEMS, TIMERS, TTL_SECONDS
from uring.client.sync import Client
from uring.integrations.sqlalchemy import Database

engine, metadata = create_engine("postgresql+psycopg://"), MetaData()
Session = sessionmaker(engine)
database = Database(Client(), Session, metadata, prefix=os.environ.get("NAME_PREFIX", ""))


def items():
    return database.assignments(ITEMS, count=16, ttl=TTL_SECONDS)


class Transaction:
    def __init__(self, session):
        self._session, self.savepoint = session, session.begin_nested

    def change(self, set_name, method, *arguments, **options):
        getattr(database.timers(set_name), method)(self._session, *arguments, **options)

    def change_item(self, method, *arguments, **options):
        getattr(items(), method)(self._session, *arguments, **options)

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
    items()
    metadata.create_all(engine)


def work(job, **options):
    handler = database.timers(TIMERS, ttl=TTL_SECONDS).handler(**options)
    handler(lambda run, session: job(run, Transaction(session)))
    database.run()


def serve(poll, seconds):
    @items().handler
    def handle(item):
        while item.is_held:
            with item.transaction() as session:
                poll(item, Transaction(session))
            item.wait_lost(seconds)

    database.run()
