"""A real SQLite database with the simulator's clock, threads and faults.

The integrations' SQL is blocking code, so each "thread" is a greenlet that yields at every wait.
"""

import contextvars
import inspect
import logging
import sqlite3
import tempfile
from contextlib import closing, contextmanager, suppress
from functools import cache

from greenlet import getcurrent, greenlet
from sqlalchemy import MetaData, create_mock_engine

from uring.integrations.sql.backend import Backend, Connection
from uring.integrations.sqlalchemy.tables import FENCE, OUTBOX, add_tables

STATEMENT_SECONDS = 0.0005
BUSY_MS = 3000
POLL_SECONDS = 0.03


async def in_thread(world, function):
    """Run blocking code until it returns, and await whatever it passes to :func:`wait`."""
    thread = greenlet(function)
    thread.gr_context = contextvars.copy_context()
    world.remains.append(thread)
    step = thread.switch()
    while not thread.dead:
        try:
            result = await step
        except Exception as error:
            thread.parent = getcurrent()
            step = thread.throw(error)
        else:
            thread.parent = getcurrent()  # in Twisted, any other code can resume a coroutine
            step = thread.switch(result)
    return step


def wait(result):
    return getcurrent().parent.switch(result) if inspect.isawaitable(result) else result


@cache
def _schema():
    statements = [
        "CREATE TABLE effects (run TEXT)",
        "CREATE TABLE plans (name TEXT PRIMARY KEY, version INTEGER, kind TEXT, due REAL)",
    ]
    engine = create_mock_engine(
        "sqlite://", lambda ddl, *_: statements.append(str(ddl.compile(dialect=engine.dialect)))
    )
    add_tables(metadata := MetaData())
    metadata.create_all(engine, checkfirst=False)
    return ";".join(statements)


def _error(name):
    error = sqlite3.OperationalError(name)
    error.sqlite_errorname = name
    return error


class Database:
    def __init__(self, world, has_wal):
        self.world = world
        self.fault = None
        self.interrupted = set()
        """The connections that have yet to notice that their transaction is lost."""
        self._directory = tempfile.TemporaryDirectory(prefix="uring-sim-")
        self._drivers = []
        self._own = self.open()
        self._own.execute(f"PRAGMA journal_mode = {'WAL' if has_wal else 'MEMORY'}")
        self._own.executescript(_schema())

    def open(self):
        driver = sqlite3.connect(f"{self._directory.name}/data", timeout=0, isolation_level=None)
        driver.execute("PRAGMA synchronous = OFF")
        driver.create_function("julianday", 1, self._julian_day)
        self._drivers.append(driver)
        return driver

    def _julian_day(self, _):
        return self.world.wall_time() / 86400 + 2440587.5

    def rows(self, query):
        return self._own.execute(query).fetchall()

    def snapshot(self):
        """Return a copy of all that is committed, for one call of :meth:`restore`."""
        copy = sqlite3.connect(":memory:")
        self._own.backup(copy)
        return copy

    def restore(self, snapshot):
        for driver in self._drivers:
            with suppress(sqlite3.ProgrammingError):  # its process has died
                if driver.in_transaction:
                    driver.rollback()
                    self.interrupted.add(driver)
        with closing(snapshot):
            snapshot.backup(self._own)

    def close(self):
        for driver in self._drivers:
            driver.close()
        self._directory.cleanup()


class SimConnection(Connection):
    vendor = "sqlite"
    fence_table = FENCE
    outbox_table = OUTBOX
    IntegrityError = sqlite3.IntegrityError
    TransactionError = RuntimeError
    sequence_advice = ""
    immediate_advice = ""

    def __init__(self, database, process, driver):
        self.when_committed = []
        """Called at the very moment of the commit, for the model."""
        self.context = process.client._context
        self._database = database
        self._process = process
        self._driver = driver
        self._busy_ms = BUSY_MS
        self._hooks = []

    def execute(self, statement, **parameters):
        # SQLite would wait in real time.
        if statement == "PRAGMA busy_timeout":
            return [(self._busy_ms,)]
        if statement.startswith("PRAGMA busy_timeout"):
            self._busy_ms = int(statement.split()[-1])
            return []
        return self._run(statement, parameters)[0]

    def update(self, statement, **parameters):
        return self._run(statement, parameters)[1]

    def _run(self, statement, parameters=()):
        world = self._database.world
        wait(self._process.sleep(STATEMENT_SECONDS))
        deadline = world.now + self._busy_ms / 1000
        while True:
            try:
                return self._try(statement, parameters)
            except sqlite3.OperationalError as error:
                if error.sqlite_errorname != "SQLITE_BUSY" or world.now >= deadline:
                    raise
            wait(self._process.sleep(min(POLL_SECONDS, deadline - world.now + 1e-6)))

    def _try(self, statement, parameters):
        fault = self._database.fault
        faults = self._database.world.worker_faults
        is_write = not statement.startswith("SELECT")
        if fault == "away" or self._driver in self._database.interrupted:
            self._driver.rollback()
            raise _error("SQLITE_IOERR")
        if statement.startswith("DELETE") and faults.strikes("failed delete"):
            raise _error("SQLITE_IOERR")
        if fault == "read-only" and is_write:
            raise _error("SQLITE_READONLY")
        if fault == "busy" and is_write and not self._driver.in_transaction:
            raise _error("SQLITE_BUSY")
        cursor = self._driver.execute(statement, parameters)
        return cursor.fetchall(), cursor.rowcount

    @contextmanager
    def atomic(self):
        if self._driver.in_transaction:
            with self._savepoint():
                yield
            return
        self._run("BEGIN IMMEDIATE")
        try:
            yield
            self._run("COMMIT")
        except Exception:
            self._driver.rollback()
            self._database.interrupted.discard(self._driver)
            self._hooks.clear()
            self.when_committed.clear()
            raise
        hooks = self._hooks
        self._hooks = []
        while self.when_committed:
            self.when_committed.pop(0)()
        if self._database.world.worker_faults.strikes("lost commit"):
            raise _error("SQLITE_IOERR")
        for hook in hooks:
            try:
                hook()
            except sqlite3.OperationalError as error:
                self._process.note(f"a commit hook fails: {error}")

    @contextmanager
    def _savepoint(self):
        self._run("SAVEPOINT inner")
        kept = len(self.when_committed)
        try:
            yield
        except Exception:
            del self.when_committed[kept:]
            if self._driver.in_transaction:
                self._driver.execute("ROLLBACK TO inner")
            raise
        self._run("RELEASE inner")

    def on_commit(self, hook):
        self._hooks.append(hook)

    def driver(self):
        return self._driver

    def discard(self):
        """Connections have no state that a failover would spoil."""


class _Notes(logging.Handler):
    def __init__(self, process):
        super().__init__()
        self._process = process

    def emit(self, record):
        self._process.note(record.getMessage())


class SimBackend(Backend):
    prefix = ""
    keep_days = 7
    detects_divergence = True

    def __init__(self, database, process):
        self.context = process.client._context
        self.log = logging.Logger("uring.sim")
        self.log.addHandler(_Notes(process))
        self._database = database
        self._process = process
        self._drivers = []
        self._idle = []
        process.on_death.append(self._disconnect)

    def _disconnect(self):
        for driver in self._drivers:
            driver.close()

    @contextmanager
    def connect(self):
        if not self._idle:
            self._drivers.append(self._database.open())
            self._idle.append(self._drivers[-1])
        driver = self._idle.pop()
        try:
            yield SimConnection(self._database, self._process, driver)
        finally:
            self._idle.append(driver)

    def wait(self, result):
        return wait(result)

    async def in_background(self, function):
        await in_thread(self._database.world, function)
