"""psycopg, with an advisory lock of PostgreSQL for the session.  Only this lock is measured."""

import psycopg

from bench.clients.base import WithThreads


class Driver(WithThreads):
    async def connect(self, address: str) -> None:
        self.connection = psycopg.connect(address, dbname="postgres", autocommit=True)

    async def create(self, key: str) -> None:
        """A lock needs no key."""

    async def lock(self, key: str) -> None:
        self.connection.execute("SELECT pg_advisory_lock(1)")
        self.connection.execute("SELECT pg_advisory_unlock(1)")

    async def close(self) -> None:
        self.connection.close()
