"""The sessions and transactions that uring opens for the program's own code."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

from sqlalchemy.exc import InvalidRequestError
from sqlalchemy.orm import Session

from uring.integrations.sql.atomic_jobs import AtomicJob
from uring.integrations.sql.owned_items import fenced_transaction
from uring.integrations.sql.preparation import begin_preparation, end_preparation
from uring.integrations.sqlalchemy.backend import SessionBackend, SessionConnection
from uring.integrations.sqlalchemy.binds import connection_of, read_from_primary
from uring.integrations.sqlalchemy.pools import discarding_state
from uring.integrations.sqlalchemy.scopes import as_scoped_session, refusing_commit

_JOB_COMMITS = (
    "a job must not commit its session, which is committed when the job returns; use "
    "session.flush() or session.begin_nested()"
)
_ITEM_COMMITS = (
    "do not commit the session of an item's transaction, which is committed at the end of the "
    "block; use session.flush(), or open another transaction after the block"
)


def call_once(
    backend: SessionBackend, function: Callable[[Any, Any], object], run: Any, is_local: bool
) -> Any:
    def call_in_session() -> object:
        # A commit would record the run as done, so if the job failed afterwards, its retry would be
        # skipped.
        with _lent(backend, given, session, _JOB_COMMITS):
            end_preparation(run)
            return backend.finish_job(function(run, given))

    begin_preparation(run)
    with backend.flask.context(), backend.unwrap(given := backend.new_session()) as session:
        connection = SessionConnection(backend, session, is_of_job=True)
        return AtomicJob(backend, connection, run, is_local).call_once(call_in_session)


@contextmanager
def item_transaction(backend: SessionBackend, item: Any) -> Iterator[Any]:
    with backend.flask.context(), backend.unwrap(given := backend.new_session()) as session:
        connection = SessionConnection(backend, session, is_of_job=True)
        with fenced_transaction(backend, connection, item):
            fenced = session.get_transaction()
            # A commit would unlock the item's row in the fence table, so the rest of the block
            # could write after another worker has taken over the item.
            with _lent(backend, given, session, _ITEM_COMMITS):
                yield given
            if session.get_transaction() is not fenced:
                raise InvalidRequestError(
                    "the block has rolled back the item's transaction, so nothing is committed; "
                    "to recover from a database error, use session.begin_nested()"
                )
            session.flush()


@contextmanager
def primary_session(backend: SessionBackend) -> Iterator[Any]:
    """Yield a new session that reads from the primary, and is rolled back afterwards."""
    with backend.flask.context(), backend.unwrap(given := backend.new_session()) as session:
        read_from_primary(session)
        with as_scoped_session(backend.given_sessions, given, session):
            yield given


@contextmanager
def _lent(backend: SessionBackend, given: Any, session: Session, refusal: str) -> Iterator[None]:
    """Let the program's code use the session, but not commit it."""
    with (
        refusing_commit(session, refusal),
        discarding_state(connection_of(session)),
        as_scoped_session(backend.given_sessions, given, session),
    ):
        yield
