"""The blocking timer and lock operations of ``Database`` and ``AsyncDatabase``."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager
from datetime import timedelta
from functools import partial
from typing import Any
from weakref import WeakKeyDictionary

from attrs import define, evolve, field
from sqlalchemy import Connection, MetaData
from sqlalchemy.exc import InvalidRequestError
from sqlalchemy.orm import Session
from sqlalchemy.pool import Pool

from uring.client.argument_checks import check_number, check_text
from uring.client.health import Health
from uring.client.jobs.timers.filters import KeyFilter
from uring.client.jobs.timers.records import Replace
from uring.client.wrappers import core_of
from uring.core.recipes.timer_filters import TimerState
from uring.integrations.sql.atomic_lock import fenced_lock
from uring.integrations.sql.health import database_problems
from uring.integrations.sql.item_backend import ITEM_OUTBOX, ItemBackend, item_set_name
from uring.integrations.sql.outbox import OpenTransaction, Outbox, sets_by_digest, total_backlog
from uring.integrations.sql.outbox_table import Backlog, Row
from uring.integrations.sql.steering import BulkCancellation, Trigger, is_known_empty
from uring.integrations.sql.table_access import Access, database_identity, table_access
from uring.integrations.sql.timer_changes import rows_to_cancel, rows_to_set, rows_to_set_many
from uring.integrations.sqlalchemy.backend import SessionBackend, SessionConnection
from uring.integrations.sqlalchemy.binds import connection_of
from uring.integrations.sqlalchemy.commit_hooks import CommitHooks
from uring.integrations.sqlalchemy.open_sessions import immediate_call, note_open, open_sessions
from uring.integrations.sqlalchemy.pools import has_one_connection
from uring.integrations.sqlalchemy.tables import add_outbox, add_tables


class Core:
    """The implementation that Database and AsyncDatabase share.

    ``client`` is the application's blocking or asyncio client, so its methods may return
    coroutines.
    """

    def __init__(
        self,
        kind: type[SessionBackend],
        client: Any,
        sessions: Callable[[], Any],
        metadata: MetaData,
        prefix: str,
        keep_days: int,
    ) -> None:
        if not callable(sessions):
            raise TypeError(f"pass a session factory, such as a sessionmaker, not {sessions!r}")
        if not isinstance(metadata, MetaData):
            raise TypeError(f"pass a MetaData, such as Base.metadata, not {metadata!r}")
        if "/" in check_text("prefix", prefix) or not prefix.isprintable():
            raise ValueError(f"prefix must be printable and have no slash, not {prefix!r}")
        keep_days = check_number("keep_days", keep_days, 1, 36_500)
        context = core_of(client)._context
        self.client = client
        self.backend = kind(context, sessions, metadata.schema, prefix, keep_days)
        self.outbox = Outbox(self.backend)
        self.item_outbox = Outbox(ItemBackend(self.backend))
        self.outboxes = [self.outbox]
        """The outboxes that the application uses.  :meth:`use_items` adds the one for items."""
        self.on_declaration: Callable[[], None] = lambda: None
        """Tells the worker about a new job, item handler or outbox.  Any thread can call it."""
        self._metadata = metadata
        self._checked_pools: WeakKeyDictionary[Pool, None] = WeakKeyDictionary()
        self._health_calls = self.backend.bounded_calls()
        add_tables(metadata)

    def use_items(self) -> None:
        """Enable the item outbox, whose table only applications with assignment sets need."""
        add_outbox(self._metadata, ITEM_OUTBOX)
        if self.item_outbox not in self.outboxes:
            self.outboxes = [self.outbox, self.item_outbox]
            self.on_declaration()

    def backlog(self) -> Backlog:
        return total_backlog(self.outboxes)

    def flush_outboxes(self) -> None:
        for each in self.outboxes:
            each.flush_all()

    def prefixed(self, name: str) -> str:
        # Leave an empty or non-string name unchanged, so that the client rejects it whether or not
        # there is a prefix.
        return self.backend.prefix + name if name and isinstance(name, str) else name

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

    def set(self, timers: Any, session: Any, name: str, options: Mapping[str, Any]) -> None:
        rows = rows_to_set(timers, name, options)
        self.change(timers.name, session, rows, partial(timers.set, name, **options))

    def set_many(
        self, timers: Any, session: Any, given: Mapping[str, Any], replace: Replace
    ) -> None:
        rows = rows_to_set_many(timers, given, replace)
        self.change(timers.name, session, rows, partial(timers.set_many, given, replace=replace))

    def cancel(self, timers: Any, session: Any, name: str) -> None:
        rows = rows_to_cancel(timers, name)
        self.change(timers.name, session, rows, partial(timers.cancel, name))

    @immediate_call()
    def cancel_many(
        self, timers: Any, prefix: str, key: KeyFilter, state: TimerState | None
    ) -> int:
        cancellation = BulkCancellation(timers, prefix, key, state)
        outbox = self._with_caller(self.outbox)
        cancelled = 0
        if not is_known_empty(outbox, timers.name, cancellation.selects):
            cancelled += cancellation.prepare(outbox, outbox.access())
            cancelled += cancellation.cancel_uncommitted(outbox)
        count: int = self.backend.wait(timers.cancel_many(prefix, concurrency_key=key, state=state))
        return cancelled + count

    @immediate_call()
    def trigger(self, timers: Any, name: str) -> bool:
        trigger = Trigger(timers, name)
        outbox = self._with_caller(self.outbox)
        if not is_known_empty(outbox, timers.name, trigger.selects):
            trigger.prepare(outbox, outbox.access())
        exists: bool = self.backend.wait(timers.trigger(name))
        return exists

    def health(self) -> Health:
        # The queries run in another thread, which cannot see the caller's application.
        self.backend.flask.remember()

        def call(query: Callable[[], Any]) -> Any:
            return self._health_calls.call(immediate_call()(query))

        problems = database_problems(self.backend, self.outboxes, call)
        found = self.client.health()
        return Health([*found.problems, *problems], found.notices)

    def check_tables(self) -> None:
        with self.backend.connect() as connection:
            tables = [connection.fence_table, connection.outbox_table]
            if self.item_outbox in self.outboxes:
                self.item_outbox.backend.choose_outbox_table(connection)
                tables.append(connection.outbox_table)
            for table in tables:
                # Accept a read-only database.  It is usually in the middle of a failover, and the
                # worker can wait for that to finish.
                if table_access(connection, table) in (Access.MISSING, Access.FORBIDDEN):
                    raise _missing(table)

    def change(
        self, set_name: str, session: Any, rows: Sequence[Row], directly: Callable[[], Any]
    ) -> None:
        """Write ``rows`` to the outbox in ``session``.  Without a session, call ``directly()``."""
        outbox = self.outbox if item_set_name(set_name) is None else self.item_outbox
        if session is None:
            with immediate_call():
                self._with_caller(outbox).supersede(set_name, rows, outbox.access())
            self.backend.wait(directly())
            return
        self._write(outbox, self.backend.unwrap(session), rows)

    def _write(self, outbox: Outbox, session: Session, rows: Sequence[Row]) -> None:
        connection = self._outbox_connection(session)
        if not outbox.add(connection, rows):
            raise _missing(connection.outbox_table)
        note_open(session, connection_of(session))
        hook = CommitHooks.add(session, outbox, _RelayHook(outbox))
        hook.sets.update(sets_by_digest(rows))

    def _with_caller(self, outbox: Outbox) -> Outbox:
        """Return ``outbox`` along with any transaction that this thread or task has open."""
        of_relays = self._connection_of_relays()
        engine = of_relays.bind.engine
        sessions = [each for each in open_sessions(engine.pool) if each.is_active]
        if not sessions:
            return outbox
        session = next((it for it in sessions if CommitHooks.get(it, outbox)), sessions[-1])
        hook = CommitHooks.get(session, outbox)
        is_shared = has_one_connection(engine) or of_relays.bind is not engine
        caller = OpenTransaction(
            self._outbox_connection(session),
            frozenset(hook.sets if hook else ()),
            partial(self._write, outbox, session),
            is_shared,
        )
        return evolve(outbox, caller=caller)

    def _connection_of_relays(self) -> SessionConnection:
        """Return a connection for looking up the engine and table names.  It never connects."""
        backend = self.backend
        with backend.flask.context():
            return SessionConnection(backend, backend.unwrap(backend.new_session()))

    def check_bind(self) -> None:
        if isinstance(self._connection_of_relays().bind, Connection):
            raise RuntimeError(
                "the session factory is bound to one connection, which the worker would use "
                "concurrently; in a test that is rolled back, call run_job() instead of starting "
                "the worker, or else bind the factory to an engine"
            )

    def _outbox_connection(self, session: Any) -> SessionConnection:
        """Wrap ``session`` in a Connection that uses the outbox table that relays read.

        Raises InvalidRequestError if ``session`` uses a different database than the session
        factory.
        """
        backend = self.backend
        connection = SessionConnection(backend, session)
        of_relays = self._connection_of_relays()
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


@define
class _RelayHook:
    outbox: Outbox
    sets: dict[str, str] = field(factory=dict)

    def __call__(self) -> None:
        self.outbox.after_commit(self.sets)


def _missing(table: str) -> InvalidRequestError:
    return InvalidRequestError(
        f"the database has no writable table {table}; after Database() has added it to the "
        "metadata, create it with a migration or with metadata.create_all()"
    )
