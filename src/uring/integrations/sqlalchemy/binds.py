"""Finds the engine for uring's tables in a session that has several."""

from __future__ import annotations

from typing import Any

from sqlalchemy import Connection, Engine, table, update
from sqlalchemy.exc import InvalidRequestError, UnboundExecutionError
from sqlalchemy.orm import Session

from uring.integrations.sqlalchemy.tables import OUTBOX

_WRITE = update(table(OUTBOX))


def bind_of(session: Session) -> Engine | Connection:
    """Return the session's bind for writes to uring's tables."""
    try:
        return _bind_for_writes(session)
    except UnboundExecutionError:
        # Session.binds is private before SQLAlchemy 2.1.
        binds = getattr(session, "binds", None) or getattr(session, "_Session__binds", None)
        if not binds:
            raise
    of_table = {bind for key, bind in binds.items() if getattr(key, "name", None) == OUTBOX}
    of_metadata = {bind for key, bind in binds.items() if _shares_metadata(key)}
    candidates: set[Engine | Connection] = of_table or of_metadata or set(binds.values())
    if len(candidates) > 1:
        raise InvalidRequestError(
            "the session has several databases; choose the one with uring's tables by adding "
            f"metadata.tables[{OUTBOX!r}] to its binds"
        )
    return candidates.pop()


def connection_of(session: Session) -> Connection:
    return session.connection(bind_arguments={"bind": bind_of(session)})


def _bind_for_writes(session: Session) -> Engine | Connection:
    """Ask as a flush would.  Routing sessions recognize a write by its statement or by a flag."""
    was_flushing = session._flushing
    session._flushing = True
    try:
        return session.get_bind(clause=_WRITE)
    finally:
        session._flushing = was_flushing


def _shares_metadata(key: Any) -> bool:
    """Return whether a table or a model belongs to a MetaData that has uring's tables."""
    tables = getattr(getattr(key, "metadata", None), "tables", {})
    return any(each.name == OUTBOX for each in tables.values())
