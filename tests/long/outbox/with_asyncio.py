"""What ``program.py`` needs, from SQLAlchemy for asyncio.  The program runs in a greenlet."""

import asyncio
from contextlib import contextmanager

from sqlalchemy import MetaData
from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine
from sqlalchemy.util import await_only, greenlet_spawn

from tests.long.outbox import TIMERS, TTL_SECONDS, with_sqlalchemy
from uring.client.asyncio import Client
from uring.integrations.sqlalchemy import AsyncDatabase

Session = async_sessionmaker(create_async_engine("postgresql+asyncpg://"))
database = AsyncDatabase(Client(), Session, MetaData())
migrate = with_sqlalchemy.migrate


class Transaction(with_sqlalchemy.Transaction):
    def __init__(self, session):
        super().__init__(session.sync_session)
        self._async_session = session

    def change(self, set_name, method, *arguments, **options):
        call = getattr(database.timers(set_name), method)
        await_only(call(self._async_session, *arguments, **options))


@contextmanager
def begin():
    session = Session()
    with session.sync_session, session.sync_session.begin():
        yield Transaction(session)


def run(function):
    asyncio.run(greenlet_spawn(function))


def work(job, **options):
    @database.timers(TIMERS, ttl=TTL_SECONDS).handler(**options)
    async def handle(run, session):
        await greenlet_spawn(job, run, Transaction(session))

    await_only(database.run())
