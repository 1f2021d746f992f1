"""The adapter for SQLAlchemy.

With asyncio, the steps run in a greenlet of the event loop, from which ``_wait`` awaits each call.
"""

import asyncio
import inspect
import signal
from contextlib import contextmanager
from threading import Thread

from sqlalchemy import event, func, select, text
from sqlalchemy.util import await_only, greenlet_spawn

from tests.contract.application import configuration
from tests.contract.application.sqlalchemy_project import (
    IS_ASYNC,
    Base,
    Effect,
    in_schema,
    primary,
    sessions,
    values,
)
from tests.contract.application.steps import Steps
from uring.client.asyncio import Client as AsyncClient
from uring.client.sync import Client
from uring.integrations.sqlalchemy import AsyncDatabase, Database

IS_SCOPED = "scoped" in values.traits
ENGINE = primary.sync_engine if IS_ASYNC else primary
TAKE_A_SESSION = {"set", "set_many", "cancel"}

if IS_ASYNC:
    loop = asyncio.new_event_loop()
    Thread(target=loop.run_forever, daemon=True).start()
    client = AsyncClient(values.endpoint, timeout=values.timeout)
    database = AsyncDatabase(client, sessions, Base.metadata)
else:
    client = Client(values.endpoint, timeout=values.timeout)
    database = Database(client, sessions, Base.metadata)
items = database.assignments(configuration.ITEMS, count=configuration.PARTITIONS)


def _call(function, *arguments):
    """Call blocking code where the application's code runs."""
    if not IS_ASYNC:
        return function(*arguments)
    return asyncio.run_coroutine_threadsafe(greenlet_spawn(function, *arguments), loop).result()


def _as_handler(function):
    async def handler(*arguments):
        await greenlet_spawn(function, *arguments)

    return handler if IS_ASYNC else function


def _wait(result):
    return await_only(result) if inspect.isawaitable(result) else result


@database.timers(configuration.EXPECTED).expected
def expected_timers(session):
    query = select(Effect.name).where(Effect.name.startswith(configuration.EXPECTED))
    options = in_schema(configuration.TENANT) if "tenants" in values.traits else {}
    for name in _wait(session.scalars(query, execution_options=options)):
        yield name, {"after": 3600}


class _Entered:
    """Lets ``with`` enter a blocking or an asynchronous context manager."""

    def __init__(self, manager):
        self._manager = manager

    def __enter__(self):
        return _wait(self._manager.__aenter__() if IS_ASYNC else self._manager.__enter__())

    def __exit__(self, *raised):
        leave = self._manager.__aexit__ if IS_ASYNC else self._manager.__exit__
        return _wait(leave(*raised))


class SqlalchemySteps(Steps):
    def __init__(self, run=None, session=None, item=None):
        super().__init__(run, item)
        self._given = session

    @property
    def _session(self):
        """Code that has a scoped session uses it everywhere, also in jobs."""
        return sessions if IS_SCOPED and self._given is not None else self._given

    @property
    def _blocking_session(self):
        return self._given.sync_session if IS_ASYNC else self._given

    @contextmanager
    def _using(self, session):
        self._given = session
        try:
            yield
        finally:
            self._given = None

    @contextmanager
    def _transaction(self):
        if self._given is not None:
            with _Entered(self._session.begin_nested()):
                yield
            return
        options = {}
        if "tenants" in values.traits:
            options["bind"] = primary.execution_options(**in_schema(configuration.TENANT))
        session = sessions(**options)
        try:
            with self._using(session), _Entered(session.begin()):
                yield
        finally:
            _wait(sessions.remove() if IS_SCOPED else session.close())

    @contextmanager
    def _item_transaction(self):
        with _Entered(self._item.transaction()) as session, self._using(session):
            yield

    def _lock(self, name, **options):
        return _Entered(database.lock(self._session, name, **options))

    def _scalar(self, statement):
        arguments = {"bind": ENGINE} if "replica" in values.traits else {}
        return _wait(self._session.scalar(statement, bind_arguments=arguments))

    def write(self, name):
        self._session.add(Effect(name=name))
        _wait(self._session.flush())

    def count(self, prefix):
        return self._scalar(select(func.count()).where(Effect.name.startswith(prefix)))

    def sql(self, statement):
        return self._scalar(text(statement))

    def timers(self, timer_set, method, *arguments, **options):
        if method in TAKE_A_SESSION:
            arguments = (self._session, *arguments)
        _wait(getattr(database.timers(timer_set), method)(*arguments, **options))

    def items(self, method, *arguments, **options):
        _wait(getattr(items, method)(self._session, *arguments, **options))

    def backlog(self):
        return _wait(database.backlog()).size

    def _health(self):
        return _wait(database.health())

    def _reconcile(self, **options):
        return _wait(database.reconcile(**options))

    def failing_hook(self):
        event.listen(self._blocking_session, "after_commit", lambda session: self.fail())

    def enter_tenant(self):
        self._blocking_session.connection().execution_options(**in_schema(configuration.TENANT))

    def _state(self):
        return self._session.info

    def sleep(self, seconds):
        if IS_ASYNC:
            _wait(asyncio.sleep(seconds))
        else:
            super().sleep(seconds)

    def wait_lost(self):
        _wait(self._holder.wait_lost())


def handle_request(steps):
    return _call(SqlalchemySteps().execute, steps)


def create_tables():
    _call(Base.metadata.create_all, ENGINE)


def run_worker():
    def job(run, session=None):
        SqlalchemySteps(run, session).execute(run.data)

    def call_back(run, error, session):
        SqlalchemySteps(run, session).call_back()

    def report(run, session):
        SqlalchemySteps(run, session).write(f"{configuration.SCHEDULE}/{run.id}")

    def serve(item):
        SqlalchemySteps(item=item).serve_item()

    for name, options in configuration.HANDLERS.items():
        database.timers(name).handler(**options)(_as_handler(job))
    database.timers(configuration.WITH_CALLBACK).on_give_up(_as_handler(call_back))
    database.schedule(configuration.NEVER, name=configuration.SCHEDULE)(_as_handler(report))
    items.handler(_as_handler(serve))
    if IS_ASYNC:  # run() handles the signal only if the event loop is in the main thread
        signal.signal(signal.SIGTERM, lambda *_: loop.call_soon_threadsafe(database.stop))
    _call(lambda: _wait(database.run()))
