"""Finds the engine for uring's tables in a session that has several."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any, cast

from sqlalchemy import Connection, Engine, Table, table, update
from sqlalchemy.exc import InvalidRequestError, UnboundExecutionError
from sqlalchemy.orm import Session
from sqlalchemy.sql.util import find_tables

from uring.integrations.private_parts import BINDS, FLUSHING, SESSION_GET_BIND
from uring.integrations.sqlalchemy.tables import OUTBOX

_WRITE = update(table(OUTBOX))


def bind_of(session: Session) -> Engine | Connection:
    """Return the session's bind for writes to uring's tables."""
    try:
        with _as_in_flush(session):
            return session.get_bind(clause=_WRITE)
    except UnboundExecutionError:
        binds = cast("Mapping[object, Engine | Connection]", BINDS.get(session))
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


def read_from_primary(session: Session) -> None:
    """Make a routing session send its reads where it would send writes."""
    get_bind = session.get_bind

    def get_bind_for_writes(mapper: Any = None, **arguments: Any) -> Engine | Connection:
        clause = arguments.get("clause")
        tables = [] if clause is None else find_tables(clause)
        arguments["clause"] = next((update(it) for it in tables if isinstance(it, Table)), _WRITE)
        with _as_in_flush(session):
            return get_bind(mapper, **arguments)

    SESSION_GET_BIND.set(session, get_bind_for_writes)


@contextmanager
def _as_in_flush(session: Session) -> Iterator[None]:
    """Routing sessions recognize a write by its statement, or by this flag."""
    was_flushing = FLUSHING.get(session)
    FLUSHING.set(session, True)
    try:
        yield
    finally:
        FLUSHING.set(session, was_flushing)


def _shares_metadata(key: Any) -> bool:
    """Return whether a table or a model belongs to a MetaData that has uring's tables."""
    tables = getattr(getattr(key, "metadata", None), "tables", {})
    return any(each.name == OUTBOX for each in tables.values())
