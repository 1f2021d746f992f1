"""What ``program.py`` needs, from SQLAlchemy for asyncio.  The program runs in a greenlet."""

import asyncio
from contextlib import contextmanager

from sqlalchemy import MetaData
from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine
from sqlalchemy.util import await_only, greenlet_spawn

from tests.long.outbox import ITEMS, TIMERS, TTL_SECONDS, with_sqlalchemy
from uring.client.asyncio import Client
from uring.integrations.sqlalchemy import AsyncDatabase

Session = async_sessionmaker(create_async_engine("postgresql+asyncpg://"))
database = AsyncDatabase(Client(), Session, MetaData())
migrate = with_sqlalchemy.migrate


def items():
    return database.assignments(ITEMS, count=16, ttl=TTL_SECONDS)


class Transaction(with_sqlalchemy.Transaction):
    def __init__(self, session):
        super().__init__(session.sync_session)
        self._async_session = session

    def change(self, set_name, method, *arguments, **options):
        call = getattr(database.timers(set_name), method)
        await_only(call(self._async_session, *arguments, **options))

    def change_item(self, method, *arguments, **options):
        await_only(getattr(items(), method)(self._async_session, *arguments, **options))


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


def serve(poll, seconds):
    @items().handler
    async def handle(item):
        while True:
            async with item.transaction() as session:
                await greenlet_spawn(poll, item, Transaction(session))
            await asyncio.sleep(seconds)

    await_only(database.run())
