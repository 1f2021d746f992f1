"""Adapts SQLAlchemy sessions to the interface in ``uring.integrations.sql``."""

import asyncio
import inspect
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import (
    AbstractContextManager,
    ExitStack,
    asynccontextmanager,
    contextmanager,
    nullcontext,
    suppress,
)
from functools import partial
from typing import Any, cast

from attrs import define, field
from sqlalchemy import Connection as SQLAlchemyConnection
from sqlalchemy import CursorResult, Engine, event, text
from sqlalchemy.exc import IntegrityError, InvalidRequestError
from sqlalchemy.orm import Session
from sqlalchemy.util import await_only, greenlet_spawn

from uring.client.context import Context
from uring.client.workers.tracing import without_root_spans
from uring.integrations.sql.backend import VENDORS, Backend, Connection
from uring.integrations.sql.bounded_calls import WAIT_SECONDS, BoundedCalls
from uring.integrations.sql.pool_checks import checking_out
from uring.integrations.sqlalchemy.binds import bind_of
from uring.integrations.sqlalchemy.commit_hooks import CommitHooks, log
from uring.integrations.sqlalchemy.open_sessions import may_hold, open_sessions, track_sessions
from uring.integrations.sqlalchemy.pools import (
    bound_pings,
    forget_after_fork,
    has_one_connection,
    is_exhausted,
    is_in_memory,
    spare_engine,
)
from uring.integrations.sqlalchemy.scopes import FlaskApplication
from uring.integrations.sqlalchemy.tables import FENCE, OUTBOX
from uring.utils.runtime.threaded import delaying_forks


class SessionConnection(Connection):
    """Runs uring's SQL statements in a SQLAlchemy session.

    ``atomic()`` normally uses a savepoint.  In a job's session, it spans the whole transaction.
    """

    IntegrityError = IntegrityError
    TransactionError = InvalidRequestError
    sequence_advice = "advance the sequence with setval()"
    immediate_advice = "take the lock first, or begin transactions with BEGIN IMMEDIATE"

    def __init__(
        self,
        backend: SessionBackend,
        session: Session,
        *,
        is_of_job: bool = False,
        bind: Engine | None = None,
    ) -> None:
        self.context = backend.context
        self._backend = backend
        self.bind = bind or bind_of(session)
        self._session = session
        self._is_of_job = is_of_job
        self._used: SQLAlchemyConnection | None = None
        self.vendor = self.bind.dialect.name
        if self.vendor not in VENDORS:
            raise InvalidRequestError(f"uring needs PostgreSQL or SQLite, not {self.vendor}")
        bound_pings(self.bind.engine)
        translated = self.bind.get_execution_options().get("schema_translate_map") or {}
        schema = translated.get(backend.schema, backend.schema)
        place = f"{self.bind.dialect.identifier_preparer.quote_schema(schema)}." if schema else ""
        self.fence_table = place + FENCE
        self.outbox_table = place + OUTBOX

    def execute(self, statement: str, **parameters: object) -> list[Any]:
        result = self._run(statement, parameters)
        return list(result) if result.returns_rows else []

    def update(self, statement: str, **parameters: object) -> int:
        return self._run(statement, parameters).rowcount

    def _run(self, statement: str, parameters: dict[str, object]) -> CursorResult[Any]:
        with without_root_spans(self.context.tracers):
            connection = self._connection()
            with self._deadline(self._driver_of(connection)):
                return connection.execute(text(statement), parameters)

    def _connection(self) -> SQLAlchemyConnection:
        with checking_out(self):
            self._used = self._session.connection(bind_arguments={"bind": self.bind})
        return self._used

    @contextmanager
    def atomic(self) -> Iterator[None]:
        driver = self.driver()
        if self.vendor == "sqlite":
            # The sqlite3 driver begins transactions lazily.  Without an explicit BEGIN, the
            # savepoint would be the outermost transaction, and releasing it would commit.
            if not driver.in_transaction:
                self.execute("BEGIN")
        elif getattr(self._connection().connection.dbapi_connection, "autocommit", False):
            raise InvalidRequestError("jobs and locks need transactions; do not use AUTOCOMMIT")
        with self.transaction() if self._is_of_job else self._savepoint(driver):
            yield

    @contextmanager
    def transaction(self) -> Iterator[None]:
        """Commit the session after the block, or roll it back if the block raises."""
        session = self._session
        driver = self.driver()
        try:
            yield
            session.flush()
        except BaseException:
            # If the rollback fails, the connection is gone, and the first error says why.
            with suppress(Exception), self.own_statement(driver):
                session.rollback()
            raise
        if self._is_of_job:
            self._commit(driver)  # its hooks need the job's task
        else:
            self._backend.commit_own(session, partial(self._commit, driver))

    def _commit(self, driver: Any) -> None:
        session = self._session
        with ExitStack() as ending:
            ending.enter_context(self.own_statement(driver, is_commit=True))
            # The deadline must end before the connection returns to the pool, and hooks run.
            event.listen(session, "after_commit", lambda _: ending.close(), insert=True)
            session.commit()

    @contextmanager
    def _savepoint(self, driver: Any) -> Iterator[None]:
        # Flush separately, because the application's statements have no deadline.
        self._session.flush()
        with ExitStack() as ending, self._session.begin_nested():
            with self.own_statement(driver):
                self._connection()  # sends SAVEPOINT
            try:
                yield
                self._session.flush()
            finally:
                ending.enter_context(self.own_statement(driver))

    def retire(self) -> None:
        # Do not ask the session.  After a failed commit it refuses, and after a failed rollback it
        # takes another connection from the pool.
        if self._used is not None:
            self._used.detach()

    def on_commit(self, hook: Callable[[], object]) -> None:
        CommitHooks.add(self._session, hook, hook)

    def flush(self) -> None:
        self._session.flush()

    def driver(self) -> Any:
        with without_root_spans(self.context.tracers):
            return self._driver_of(self._connection())

    def _driver_of(self, connection: SQLAlchemyConnection) -> Any:
        # A connection that was detached from its pool has no driver_connection.
        adapted = connection.connection.dbapi_connection
        return self.bind.dialect.get_driver_connection(cast("Any", adapted))

    def discard(self) -> None:
        self._session.invalidate()


@define(eq=False)
class SessionBackend(Backend):
    log = log

    context: Context
    given_sessions: Callable[[], Any]
    schema: str | None
    prefix: str
    keep_days: int
    flask: FlaskApplication = field(factory=FlaskApplication, init=False)
    _sessions: Callable[[], Any] = field(init=False)

    def __attrs_post_init__(self) -> None:
        # Use a scoped_session's underlying factory.  Calling the scoped_session itself would return
        # the caller's session instead of a new one.
        self._sessions = getattr(self.given_sessions, "session_factory", self.given_sessions)
        self.flask.remember()
        self.context.reuses_threads = False
        track_sessions()

    @property
    def detects_divergence(self) -> bool:
        bind = self._bind()
        return isinstance(bind, Engine) and not (has_one_connection(bind) or is_in_memory(bind))

    def _bind(self) -> Engine | SQLAlchemyConnection:
        with self.flask.context():
            return bind_of(self.unwrap(self.new_session()))

    @contextmanager
    def leaving_no_connection(self) -> Iterator[None]:
        engine = self._bind().engine
        pool = engine.pool
        try:
            yield
        finally:
            if engine.pool is not pool:  # the program has called dispose() meanwhile
                pool.dispose()
                engine.pool.dispose()

    def new_session(self) -> Any:
        """Return a new session from the program's session factory, for a job or the relay."""
        session = self._sessions()
        self.unwrap(session).autobegin = True
        return session

    @contextmanager
    def connect(self) -> Iterator[Connection]:
        with (
            self._delaying_forks(),
            self.flask.context(),
            ExitStack() as spares,
            self.unwrap(self.new_session()) as session,
        ):
            connection = SessionConnection(self, session)
            engine = connection.bind.engine
            forget_after_fork(engine)
            if has_one_connection(engine) and (callers := open_sessions(engine.pool)):
                yield SessionConnection(self, callers[-1])  # a commit would end its transaction
                return
            # Never wait for a pool of which the caller may hold a part.
            if connection.bind is engine and is_exhausted(engine) and may_hold(engine.pool):
                spare = spares.enter_context(spare_engine(engine))
                connection = SessionConnection(self, session, bind=spare)
            with connection.transaction():
                yield connection

    def _delaying_forks(self) -> AbstractContextManager[object]:
        return delaying_forks()

    def commit_own(self, session: Session, commit: Callable[[], None]) -> None:
        """Call ``commit``, which commits one of uring's own sessions."""
        commit()

    def unwrap(self, session: Any) -> Session:
        """Return the blocking Session behind the program's ``session``.

        Raises TypeError if ``session`` is the wrong kind of object.
        """
        self.flask.remember()
        found = session() if hasattr(session, "registry") else session
        if not isinstance(found, Session):
            raise TypeError(
                f"expected a Session, not {session!r}; timers and locks take the session first, "
                "and an AsyncSession needs AsyncDatabase"
            )
        return found

    def finish_job(self, result: Any) -> Any:
        return result


class _BoundedTasks(BoundedCalls):
    """A BoundedCalls that runs each query in an asyncio task instead of a thread.

    An async connection can be used only in the event loop that created it.
    """

    def _wait_for(self, function: Callable[[], Any]) -> Any:
        answer = asyncio.ensure_future(greenlet_spawn(function))
        # Retrieve the task's exception.  Otherwise, if the caller has already timed out, asyncio
        # would log "Task exception was never retrieved".
        answer.add_done_callback(lambda task: task.cancelled() or task.exception())
        await_only(asyncio.wait([answer], timeout=WAIT_SECONDS))
        return answer


class AsyncSessionBackend(SessionBackend):
    """The backend for AsyncSession.

    It runs blocking code in a greenlet, so that the event loop continues while that code waits.
    """

    def unwrap(self, session: Any) -> Session:
        found = session() if hasattr(session, "registry") else session
        if not hasattr(found, "sync_session"):
            raise TypeError(
                f"expected an AsyncSession, not {session!r}; timers and locks take the session "
                "first, and a blocking Session needs Database"
            )
        return cast("Session", found.sync_session)

    def _delaying_forks(self) -> AbstractContextManager[object]:
        return nullcontext()  # it has no threads, and must not block its event loop

    def commit_own(self, session: Session, commit: Callable[[], None]) -> None:
        """Let a cancellation interrupt the COMMIT, but not the connection's return to the pool.

        The pool would log that as an error, for example when a slow worker stops.
        """
        task = self.context.runtime.start(greenlet_spawn(commit))

        def cancel_unless_committed() -> None:
            if session.in_transaction():
                task.cancel()

        await_only(task.outlast(cancel_unless_committed))

    def wait(self, result: Any) -> Any:
        return await_only(result) if inspect.isawaitable(result) else result

    @contextmanager
    def entered(self, lock: Any) -> Iterator[Any]:
        await_only(lock.__aenter__())
        try:
            yield lock
        except BaseException as error:
            await_only(lock.__aexit__(type(error), error, error.__traceback__))
            raise
        await_only(lock.__aexit__(None, None, None))

    async def in_background(self, function: Callable[[], None]) -> None:
        await greenlet_spawn(function)

    def finish_job(self, result: Any) -> Any:
        return self.wait(result)

    def bounded_calls(self) -> BoundedCalls:
        return _BoundedTasks(self.release_connection)


@asynccontextmanager
async def in_greenlet[T](manager: AbstractContextManager[T]) -> AsyncIterator[T]:
    """Enter and exit a blocking context manager without blocking the event loop."""
    block = ExitStack()
    value = await greenlet_spawn(block.enter_context, manager)
    try:
        yield value
    except BaseException as error:
        await greenlet_spawn(block.__exit__, type(error), error, error.__traceback__)
        raise
    await greenlet_spawn(block.close)
