"""Keeps uring from sharing a pool's connections with the wrong thread, job or process."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any
from weakref import WeakSet

from sqlalchemy import Connection, Engine, event
from sqlalchemy.pool import QueuePool, SingletonThreadPool, StaticPool

from uring.integrations.private_parts import DO_PING, PRE_PING
from uring.integrations.sql.pool_checks import BoundedCheck
from uring.integrations.sql.session_state import changes_session

_used_engines: WeakSet[Engine] = WeakSet()


def forget_after_fork(engine: Engine) -> None:
    """Give forked children a new pool, since the program may not know that uring has used it."""
    if isinstance(engine.pool, QueuePool):
        _used_engines.add(engine)


def _replace_pools() -> None:
    for engine in list(_used_engines):
        engine.dispose(close=False)


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_replace_pools)


def bound_pings(engine: Engine) -> None:
    """Give a deadline to ``pool_pre_ping`` when uring asks for a connection."""
    dialect = engine.dialect
    if dialect.name != "postgresql" or not PRE_PING.find(engine.pool):
        return
    ping = DO_PING.find(dialect)
    if ping is not None and not isinstance(ping, BoundedCheck):
        DO_PING.set(dialect, BoundedCheck(ping, dialect.get_driver_connection))


def has_one_connection(engine: Engine) -> bool:
    """Return whether all sessions of a thread share one connection, and so one transaction."""
    return isinstance(engine.pool, StaticPool | SingletonThreadPool)


def is_in_memory(engine: Engine) -> bool:
    url = engine.url
    has_no_file = ":memory:" in (url.database or ":memory:") or url.query.get("mode") == "memory"
    return engine.dialect.name == "sqlite" and has_no_file


def is_exhausted(engine: Engine) -> bool:
    pool = engine.pool
    return isinstance(pool, QueuePool) and not pool.checkedin() and pool.overflow() >= 0


@contextmanager
def spare_engine(engine: Engine) -> Iterator[Engine]:
    """Yield a copy of ``engine`` with a pool of its own, which is closed after the block."""
    options = engine.get_execution_options()
    spare = Engine(engine.pool.recreate(), engine.dialect, engine.url, execution_options=options)
    try:
        yield spare
    finally:
        spare.pool.dispose()


@contextmanager
def discarding_state(connection: Connection) -> Iterator[None]:
    """Keep the connection from returning to its pool if the block leaves state in it."""

    def detect(connection: Connection, cursor: Any, statement: str, *_: Any) -> None:
        if changes_session(statement):
            connection.detach()

    if connection.dialect.name != "postgresql" or not isinstance(connection.engine.pool, QueuePool):
        yield
        return
    event.listen(connection, "before_cursor_execute", detect)
    try:
        yield
    finally:
        event.remove(connection, "before_cursor_execute", detect)
