"""Makes scoped sessions and Flask's application context work in jobs, as they do in requests."""

import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from typing import Any, cast

from sqlalchemy import Connection, event
from sqlalchemy.exc import InvalidRequestError
from sqlalchemy.orm import Session

from uring.integrations.private_parts import FLASK_APPLICATION, SESSION_CLOSE, SESSION_COMMIT
from uring.integrations.sqlalchemy.binds import connection_of

_IS_OF_JOB = "uring_job"


class FlaskApplication:
    """Remembers the Flask application that most recently used the database, if any.

    Flask-SQLAlchemy finds its engine through the application context, which uring's background
    threads would otherwise not have.
    """

    def __init__(self) -> None:
        self._application: Any = None

    def remember(self) -> bool:
        """Remember the current Flask application, and return whether there is one."""
        flask = sys.modules.get("flask")
        if flask is None or not flask.has_app_context():
            return False
        self._application = FLASK_APPLICATION.get(flask.current_app)()
        return True

    def context(self) -> AbstractContextManager[object]:
        """Return a new application context, unless the caller is in one."""
        if self.remember() or self._application is None:
            return nullcontext()
        context: AbstractContextManager[object] = self._application.app_context()
        return context


@contextmanager
def refusing_commit(session: Session, message: str) -> Iterator[None]:
    """Raise InvalidRequestError with ``message`` if the block commits more than a savepoint."""

    def refuse(session: Session) -> None:
        if not session.in_nested_transaction():
            raise InvalidRequestError(message)

    def refuse_on_connection(connection: Connection) -> None:
        # SQLAlchemy sends no ROLLBACK after a failed commit, so drop the connection instead.
        connection.invalidate()
        raise InvalidRequestError(message)

    connection = connection_of(session)
    event.listen(session, "before_commit", refuse)
    event.listen(connection, "commit", refuse_on_connection)
    try:
        yield
    finally:
        event.remove(session, "before_commit", refuse)
        event.remove(connection, "commit", refuse_on_connection)


@contextmanager
def as_scoped_session(sessions: Any, given: Any, session: Session) -> Iterator[None]:
    """If ``sessions`` is a scoped session, make it resolve to the job's session in the block.

    Otherwise, work done through the scoped session would never be committed, although the run would
    be recorded as done.

    :param given: The Session or AsyncSession that is passed to the job.
    :param session: The blocking Session behind ``given``.
    """
    registry = getattr(sessions, "registry", None)
    try:
        previous = registry() if registry is not None and registry.has() else None
    # Raised by a scope function that needs a request.  Jobs cannot use such a scoped session.
    except LookupError, RuntimeError:
        registry = None
    if registry is None:
        yield
        return
    if previous is not None and previous.info.get(_IS_OF_JOB):
        raise InvalidRequestError(
            "several jobs share one scope of the scoped session; give it a scopefunc that tells "
            "threads or tasks apart, or pass its session_factory to the database instead"
        )
    session.info[_IS_OF_JOB] = True
    registry.set(given)
    # Code that is shared with request handlers may call commit().  Turn that into a flush, because
    # the transaction must commit only when the job returns.
    SESSION_COMMIT.set(session, session.flush)
    # Turn close() into a flush too, because it would roll back the job's transaction.  The scoped
    # session's remove() also calls close(), and then discards the session.  _refuse_lost_work()
    # below raises if the job then uses a new session.
    SESSION_CLOSE.set(session, session.flush)
    try:
        with _also_in_nested_contexts(registry, given):
            yield
        _refuse_lost_work(registry() if registry.has() else given, given)
    finally:
        delattr(session, SESSION_COMMIT.name)
        delattr(session, SESSION_CLOSE.name)
        if registry.has() and (current := registry()) is not given:
            getattr(current, "sync_session", current).close()
        if previous is None:
            registry.clear()
        else:
            registry.set(previous)


@contextmanager
def removing_scoped_session(sessions: Any, wait: Callable[[Any], object]) -> Iterator[None]:
    """Remove the scoped session on exit if the block created it, as at the end of a request."""
    had_session = _has_session(sessions)
    try:
        yield
    finally:
        if not had_session and _has_session(sessions):
            wait(sessions.remove())


def _has_session(sessions: Any) -> bool:
    try:
        return hasattr(sessions, "registry") and bool(sessions.registry.has())
    # Raised outside a request by a scope function that needs one.
    except LookupError, RuntimeError:
        return False


def _also_in_nested_contexts(registry: Any, given: Any) -> AbstractContextManager[object]:
    """Share the job's session with any Flask application context that the job pushes.

    Flask-SQLAlchemy would otherwise create a separate session for each context.
    """
    flask = sys.modules.get("flask")
    if flask is None or not flask.has_app_context() or not isinstance(given, Session):
        return nullcontext()
    thread = threading.get_ident()
    application = FLASK_APPLICATION.get(flask.current_app)()

    def share_session(sender: object, **_: object) -> None:
        if threading.get_ident() == thread:
            registry.set(given)

    return cast(
        "AbstractContextManager[object]",
        flask.appcontext_pushed.connected_to(share_session, application),
    )


def _refuse_lost_work(current: Any, given: Any) -> None:
    if current is not given and current.in_transaction():
        raise InvalidRequestError(
            "the job has used the scoped session after remove(), so that work is outside the "
            "job's transaction; do not remove the session in a job"
        )
