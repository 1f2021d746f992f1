"""Finds the engine for uring's tables in a session with ``binds`` instead of a single ``bind``."""

from __future__ import annotations

from typing import Any

from sqlalchemy import Connection
from sqlalchemy.exc import InvalidRequestError, UnboundExecutionError
from sqlalchemy.orm import Session

from uring.integrations.sqlalchemy.tables import OUTBOX


def bind_arguments(session: Session) -> dict[str, Any]:
    """Return the ``bind_arguments`` that send raw SQL to the database with uring's tables."""
    try:
        session.get_bind()
    except UnboundExecutionError:
        # Session.binds is private before SQLAlchemy 2.1.
        binds = getattr(session, "binds", None) or getattr(session, "_Session__binds", None)
        if not binds:
            raise
    else:
        return {}
    of_table = {bind for key, bind in binds.items() if getattr(key, "name", None) == OUTBOX}
    of_metadata = {bind for key, bind in binds.items() if _shares_metadata(key)}
    candidates = of_table or of_metadata or set(binds.values())
    if len(candidates) > 1:
        raise InvalidRequestError(
            "the session has several databases; choose the one with uring's tables by adding "
            f"metadata.tables[{OUTBOX!r}] to its binds"
        )
    return {"bind": candidates.pop()}


def connection_of(session: Session) -> Connection:
    return session.connection(bind_arguments=bind_arguments(session))


def _shares_metadata(key: Any) -> bool:
    """Return whether a table or a model belongs to a MetaData that has uring's tables."""
    tables = getattr(getattr(key, "metadata", None), "tables", {})
    return any(each.name == OUTBOX for each in tables.values())
