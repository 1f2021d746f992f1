"""A site's database, as the tests see it: directly, without the application's proxies."""

import sqlite3
from contextlib import closing, contextmanager

import psycopg

from tests.contract.application.configuration import TENANT
from tests.support.postgres import running_postgres, running_standby
from tests.support.servers import running_pgbouncer
from tests.support.tcp_proxy import TcpProxy
from tests.support.waiting import WAIT_SECONDS, wait_until


class SqliteDatabase:
    def __init__(self, path):
        self.address = str(path)

    def query(self, statement):
        with closing(sqlite3.connect(self.address, timeout=WAIT_SECONDS)) as database, database:
            return database.execute(statement).fetchall()


class PostgresDatabase:
    """A primary, and on request a standby and PgBouncer.  ``stack`` stops them."""

    def __init__(self, stack, *, has_standby, has_pgbouncer):
        self._primary = stack.enter_context(running_postgres("wal_keep_size=256"))
        self._to_primary = stack.enter_context(TcpProxy(self._primary.port))
        self.address = self._to_primary.port
        """The port that leads to the current primary."""
        self.to_standby = None
        if has_standby:
            self._standby = stack.enter_context(running_standby(self._primary))
            self.to_standby = stack.enter_context(TcpProxy(self._standby.port))
        if has_pgbouncer:
            self.address = stack.enter_context(running_pgbouncer(self._primary, self.address))

    def query(self, statement):
        """Return the rows of ``statement``.  During a failover, wait for the new primary."""

        def attempt():
            with psycopg.connect(self._primary.url, autocommit=True) as connection:
                cursor = connection.execute(statement)
                return [cursor.fetchall() if cursor.description else []]

        return wait_until(attempt, statement, ignoring=psycopg.OperationalError)[0]

    def create_tenant(self):
        self.query(
            f"CREATE SCHEMA {TENANT};"
            f"CREATE TABLE {TENANT}.contract_effect (LIKE contract_effect INCLUDING ALL)"
        )

    @contextmanager
    def configured(self, setting, value):
        """Change a setting of the server, also for existing connections."""
        [(previous,)] = self.query(f"SHOW {setting}")
        self._configure(setting, value)
        try:
            yield
        finally:
            self._configure(setting, previous)

    def _configure(self, setting, value):
        self.query(f"ALTER SYSTEM SET {setting} = '{value}'")
        self.query("SELECT pg_reload_conf()")
        wait_until(lambda: self.query(f"SHOW {setting}") == [(value,)], setting)

    def promote_standby(self):
        """Swap the servers' roles.  As with synchronous replication, no commit is lost."""
        previous = self._primary
        previous.stop("fast")
        # Until the promotion is complete, clients find a read-only server at the usual address.
        self._to_primary.target = self._standby.port
        self._standby.promote()
        self._primary = self._standby
        self._standby = previous
        previous.follow(self._primary)
        self.to_standby.target = previous.port
        streaming = "SELECT 1 FROM pg_stat_replication WHERE state = 'streaming'"
        wait_until(lambda: self.query(streaming), "the previous primary follows")
