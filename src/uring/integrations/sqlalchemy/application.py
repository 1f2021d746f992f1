"""The job application behind a ``Database``."""

import asyncio
import inspect
from collections.abc import AsyncGenerator, AsyncIterable, Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from datetime import timedelta
from functools import partial
from typing import Any, ClassVar, cast
from weakref import WeakKeyDictionary

from attrs import define, evolve, field
from sqlalchemy import Connection, MetaData
from sqlalchemy.exc import InvalidRequestError
from sqlalchemy.orm import Session
from sqlalchemy.pool import Pool
from sqlalchemy.util import greenlet_spawn

from uring.client import Health
from uring.client.asyncio import Client as AsyncioClient
from uring.client.internal import context_of
from uring.client.sync import Client as BlockingClient
from uring.core.recipes.argument_checks import check_number, check_text
from uring.integrations.application.base import Application
from uring.integrations.application.registry import Registry
from uring.integrations.sql.atomic_lock import fenced_lock
from uring.integrations.sql.database_errors import is_outage
from uring.integrations.sql.item_backend import ITEM_OUTBOX
from uring.integrations.sql.outbox import (
    OpenTransaction,
    Outbox,
    outbox_of,
    sets_by_digest,
)
from uring.integrations.sql.outbox_table import Row
from uring.integrations.sql.table_access import Access, database_identity, table_access
from uring.integrations.sqlalchemy.backend import (
    AsyncSessionBackend,
    SessionBackend,
    SessionConnection,
)
from uring.integrations.sqlalchemy.binds import connection_of
from uring.integrations.sqlalchemy.commit_hooks import CommitHooks
from uring.integrations.sqlalchemy.open_sessions import (
    connections_in_transaction,
    immediate_call,
    note_open,
    open_sessions,
    open_transactions,
)
from uring.integrations.sqlalchemy.pools import has_one_connection
from uring.integrations.sqlalchemy.scopes import removing_scoped_session
from uring.integrations.sqlalchemy.tables import add_outbox, add_tables
from uring.integrations.sqlalchemy.transactions import call_once, primary_session

_END = object()


class SessionApplication(Application[SessionBackend]):
    passes_session = True
    commit_advice = "; commit it first"
    backend_class: ClassVar[type[SessionBackend]] = SessionBackend

    def __init__(
        self,
        client: Any,
        sessions: Callable[[], Any],
        metadata: MetaData,
        prefix: str,
        keep_days: int,
    ) -> None:
        self._check_client(client)
        if not callable(sessions):
            raise TypeError(f"pass a session factory, such as a sessionmaker, not {sessions!r}")
        if not isinstance(metadata, MetaData):
            raise TypeError(f"pass a MetaData, such as Base.metadata, not {metadata!r}")
        if "/" in check_text("prefix", prefix) or not prefix.isprintable():
            raise ValueError(f"prefix must be printable and have no slash, not {prefix!r}")
        keep_days = check_number("keep_days", keep_days, 1, 36_500)
        context = context_of(client)
        backend = self.backend_class(context, sessions, metadata.schema, prefix, keep_days)
        super().__init__(client, backend, Registry())
        self._metadata = metadata
        self._checked_pools: WeakKeyDictionary[Pool, None] = WeakKeyDictionary()
        self._health_calls = self.backend.bounded_calls()
        add_tables(metadata)

    def _check_client(self, client: object) -> None:
        if not isinstance(client, BlockingClient):
            raise TypeError(
                "Database needs uring.client.sync.Client; for asyncio, use AsyncDatabase"
            )

    def add_item_set(self, name: str) -> None:
        """Add the item outbox, whose table only applications with assignment sets need."""
        add_outbox(self._metadata, ITEM_OUTBOX)
        self.registry.add_item_set(name, None)

    def lock(
        self,
        session: Any,
        name: str,
        wait: float | timedelta | None,
        ttl: float | timedelta,
        witness: bool,
    ) -> AbstractContextManager[Any]:
        def make_lock(seconds: float | None) -> Any:
            return self.client.lock(self.prefixed(name), ttl, wait=seconds, witness=witness)

        connection = SessionConnection(self.backend, self.backend.unwrap(session))
        return fenced_lock(self.backend, connection, make_lock, wait)

    def health(self) -> Health:
        # The queries run in another thread, which cannot see the caller's application.
        self.backend.flask.remember()
        return super().health()

    def query_briefly[T](self, backend: SessionBackend, query: Callable[[], T]) -> T:
        return self._health_calls.call(immediate_call()(query))

    def check_tables(self) -> None:
        if isinstance(self._connection_of_relays().bind, Connection):
            raise RuntimeError(
                "the session factory is bound to one connection, which the worker would use "
                "concurrently; in a test that is rolled back, call run_job() instead of starting "
                "the worker, or else bind the factory to an engine"
            )
        try:
            for outbox in self.outboxes(self.backend):
                _check_tables(outbox)
        except Exception as error:
            if not is_outage(error):
                raise
            self.backend.log.warning("the worker starts without its database: %s", error)

    # -- jobs ------------------------------------------------------------------------------------

    def call(self, function: Callable[..., Any], *arguments: object) -> Any:
        """Call the program's function, and remove any scoped session that it has opened."""
        backend = self.backend
        with backend.flask.context(), removing_scoped_session(backend.given_sessions, backend.wait):
            return backend.finish_job(function(*arguments))

    def call_atomically(
        self, function: Callable[..., Any], run: Any, using: str | None, is_local: bool
    ) -> Any:
        return call_once(self.backend, function, run, is_local)

    @contextmanager
    def reading_from_primary(self) -> Iterator[Sequence[object]]:
        with primary_session(self.backend) as session:
            yield [session]

    # -- changes ---------------------------------------------------------------------------------

    def change(
        self, set_name: str, target: Any, rows: Sequence[Row], directly: Callable[[], Any]
    ) -> None:
        if target is None:
            with immediate_call():
                outbox = self.with_caller(self.backend, set_name)
                outbox.supersede(set_name, rows, outbox.access())
            self.wait(directly())
        else:
            self._write(outbox_of(self.backend, set_name), self.backend.unwrap(target), rows)

    def refuse_in_transaction(self, refusal: str) -> None:
        if open_transactions():
            raise InvalidRequestError(
                f"{refusal}.  A session begins a new transaction with its next query, even one "
                "that only reloads an attribute, so read what you need before the commit"
            )
        # A factory that is bound to a connection joins the transaction of a test case.
        connections = connections_in_transaction()
        if connections and connections != [self._connection_of_relays().bind]:
            raise InvalidRequestError(
                f"{refusal}.  A connection begins a transaction with its first statement, so call "
                "its commit() first, or leave the block of engine.begin() or engine.connect()"
            )

    def immediate_call(self) -> AbstractContextManager[object]:
        return immediate_call()

    def call_with_access[T](
        self,
        backend: SessionBackend,
        set_name: str,
        outbox: Outbox,
        function: Callable[[Outbox, Access], T],
    ) -> T:
        return function(outbox, outbox.access())

    def flush_for_test(self, outbox: Outbox, rows: Sequence[Row]) -> None:
        outbox.flush([row.digest for row in rows])

    def _write(self, outbox: Outbox, session: Session, rows: Sequence[Row]) -> None:
        connection = self._outbox_connection(session, self._connection_of_relays())
        if not outbox.add(connection, rows):
            raise _missing(connection.outbox_table)
        note_open(session, connection_of(session))
        hook = CommitHooks.add(session, outbox, _RelayHook(outbox))
        hook.sets.update(sets_by_digest(rows))

    def with_caller(self, backend: SessionBackend, set_name: str) -> Outbox:
        outbox = outbox_of(backend, set_name)
        of_relays = self._connection_of_relays()
        engine = of_relays.bind.engine
        sessions = [each for each in open_sessions(engine.pool) if each.is_active]
        if not sessions:
            return outbox
        session = next((it for it in sessions if CommitHooks.get(it, outbox)), sessions[-1])
        hook = CommitHooks.get(session, outbox)
        is_shared = has_one_connection(engine) or of_relays.bind is not engine
        caller = OpenTransaction(
            self._outbox_connection(session, of_relays),
            frozenset(hook.sets if hook else ()),
            is_shared,
        )
        return evolve(outbox, caller=caller)

    def _connection_of_relays(self) -> SessionConnection:
        """Return a connection for looking up the engine and table names.  It never connects."""
        backend = self.backend
        with backend.flask.context():
            return SessionConnection(backend, backend.unwrap(backend.new_session()))

    def _outbox_connection(self, session: Any, of_relays: SessionConnection) -> SessionConnection:
        """Wrap ``session`` in a Connection that uses the outbox table that relays read.

        Raises InvalidRequestError if ``session`` uses a different database than the session
        factory.
        """
        backend = self.backend
        connection = SessionConnection(backend, session)
        connection.outbox_table = of_relays.outbox_table
        pool = connection.bind.engine.pool
        if pool is not of_relays.bind.engine.pool and pool not in self._checked_pools:
            # Ask both databases for their identity.  Comparing URLs would not work, because a proxy
            # can give the same database a second address.
            with backend.connect() as own:
                expected = database_identity(own)
            if database_identity(connection) != expected:
                raise InvalidRequestError(
                    "the session uses another database than the session factory, so no worker "
                    "would find the change; create a Database for each database"
                )
            self._checked_pools[pool] = None
        return connection


class AsyncSessionApplication(SessionApplication):
    """Runs in greenlets, so that the event loop continues while its blocking code waits."""

    backend_class = AsyncSessionBackend

    def _check_client(self, client: object) -> None:
        if not isinstance(client, AsyncioClient):
            raise TypeError("AsyncDatabase needs uring.client.asyncio.Client; or use Database")

    def check_function(self, function: object) -> None:
        if not inspect.iscoroutinefunction(inspect.unwrap(cast("Any", function))):
            raise TypeError(f"{function!r} must be an `async def` function")

    def entries_in(self, result: Any) -> Iterator[Any]:
        result = self.wait(result)
        if not isinstance(result, AsyncIterable):
            yield from super().entries_in(result)
            return
        entries = aiter(result)
        try:
            while (entry := self.wait(anext(entries, _END))) is not _END:
                yield entry
        finally:
            if isinstance(entries, AsyncGenerator):
                self.backend.wait(entries.aclose())

    def as_job(self, call: Callable[..., object]) -> Callable[..., Any]:
        return partial(greenlet_spawn, call)

    def for_threads[T](self, function: Callable[[], T]) -> Callable[[], T]:
        loop = asyncio.get_running_loop()
        return lambda: asyncio.run_coroutine_threadsafe(greenlet_spawn(function), loop).result()


@define
class _RelayHook:
    outbox: Outbox
    sets: dict[str, str] = field(factory=dict)

    def __call__(self) -> None:
        self.outbox.after_commit(self.sets)


def _check_tables(outbox: Outbox) -> None:
    with outbox.backend.connect() as connection:
        for table in connection.fence_table, connection.outbox_table:
            # Accept a read-only database.  It is usually in the middle of a failover, and the
            # worker can wait for that to finish.
            if table_access(connection, table) in (Access.MISSING, Access.FORBIDDEN):
                raise _missing(table)


def _missing(table: str) -> InvalidRequestError:
    return InvalidRequestError(
        f"the database has no writable table {table}; after Database() has added it to the "
        "metadata, create it with a migration or with metadata.create_all()"
    )
