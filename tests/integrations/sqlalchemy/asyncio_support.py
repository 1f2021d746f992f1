"""An ``AsyncDatabase``, and an event loop for each test."""

import asyncio
from functools import wraps

from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine

from tests.integrations.sqlalchemy.support import EFFECTS, Base, DatabaseTestCase
from tests.support.waiting import TEST_SECONDS, WAIT_SECONDS
from uring.client.asyncio import Client
from uring.integrations.sqlalchemy import AsyncDatabase


def in_loop(test):
    @wraps(test)
    def call(self):
        asyncio.run(asyncio.wait_for(self.with_tables(test), TEST_SECONDS))

    return call


class AsyncTestCase(DatabaseTestCase):
    dialect = "sqlite+aiosqlite"

    def setUp(self):
        super().setUp()
        self.engine = create_async_engine(self.url)
        self.sessions = async_sessionmaker(self.engine)
        self.client = Client()
        self.database = AsyncDatabase(self.client, self.sessions, Base.metadata)
        self.timers = self.database.timers("reminders")

    async def with_tables(self, test):
        try:
            async with self.engine.begin() as connection:
                await connection.run_sync(Base.metadata.create_all)
            await test(self)
        finally:
            await self.engine.dispose()

    async def effects(self):
        async with self.sessions() as session:
            return list(await session.scalars(EFFECTS))

    async def names(self):
        return [timer.name for timer in await self.timers.list()]

    async def until(self, read, expected):
        async with asyncio.timeout(WAIT_SECONDS):
            while await read() != expected:
                await asyncio.sleep(0.02)
