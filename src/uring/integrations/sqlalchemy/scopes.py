"""Gives jobs and relays the scope that a request has: its session, and Flask's context."""

from __future__ import annotations

import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from typing import Any, cast

from sqlalchemy.exc import InvalidRequestError
from sqlalchemy.orm import Session

_IS_OF_JOB = "uring_job"


class FlaskApplication:
    """The Flask application that has last used a database, if any.

    Flask-SQLAlchemy finds its engine through the application context, which other threads lack.
    """

    def __init__(self) -> None:
        self._application: Any = None

    def remember(self) -> bool:
        """Note the current application, and return whether there is one."""
        flask = sys.modules.get("flask")
        if flask is None or not flask.has_app_context():
            return False
        self._application = flask.current_app._get_current_object()
        return True

    def context(self) -> AbstractContextManager[object]:
        """Return a new application context, unless the caller is in one."""
        if self.remember() or self._application is None:
            return nullcontext()
        context: AbstractContextManager[object] = self._application.app_context()
        return context


@contextmanager
def as_scoped_session(sessions: Any, given: Any, session: Session) -> Iterator[None]:
    """If ``sessions`` is a scoped session, make it stand for the job's session in the block.

    Work in any other session would be dropped, while the run is recorded as done.  ``given`` is the
    job's Session or AsyncSession, and ``session`` is the blocking one behind it.
    """
    registry = getattr(sessions, "registry", None)
    try:
        previous = registry() if registry is not None and registry.has() else None
    except (LookupError, RuntimeError):  # its scope is a request, so a job cannot use it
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
    # Code that is shared with requests commits its session, which must wait for the job's end.
    vars(session)["commit"] = session.flush
    # Closing is part of ``remove()``, after which the scope gets a new session.
    vars(session)["close"] = session.flush
    try:
        with _also_in_nested_contexts(registry, given):
            yield
        _refuse_lost_work(registry() if registry.has() else given, given)
    finally:
        del vars(session)["commit"]
        del vars(session)["close"]
        if registry.has() and (current := registry()) is not given:
            getattr(current, "sync_session", current).close()
        if previous is None:
            registry.clear()
        else:
            registry.set(previous)


@contextmanager
def removing_scoped_session(sessions: Any, wait: Callable[[Any], object]) -> Iterator[None]:
    """If the block begins to use the scoped session ``sessions``, remove it, as a request does."""
    had_session = _has_session(sessions)
    try:
        yield
    finally:
        if not had_session and _has_session(sessions):
            wait(sessions.remove())


def _has_session(sessions: Any) -> bool:
    try:
        return hasattr(sessions, "registry") and bool(sessions.registry.has())
    except (LookupError, RuntimeError):  # its scope is a request
        return False


def _also_in_nested_contexts(registry: Any, given: Any) -> AbstractContextManager[object]:
    """Flask-SQLAlchemy has a session for each application context, and a job may open its own."""
    flask = sys.modules.get("flask")
    if flask is None or not flask.has_app_context() or not isinstance(given, Session):
        return nullcontext()
    thread = threading.get_ident()
    application = flask.current_app._get_current_object()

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
