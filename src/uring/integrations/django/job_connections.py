"""Manages Django's database connections in the threads where uring runs the project's code."""

from collections.abc import Awaitable, Callable
from contextvars import ContextVar
from datetime import timedelta
from functools import partial
from typing import Any

from django.core.cache import caches
from django.db import close_old_connections, connections, reset_queries
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.backends.signals import connection_created
from django.dispatch import receiver

from uring.core.recipes.argument_checks import check_timeout
from uring.integrations.private_parts import (
    AUTOCOMMIT,
    EXECUTE_WRAPPERS,
    IN_ATOMIC_BLOCK,
    POOL,
    Pool,
)
from uring.integrations.sql.session_state import changes_session
from uring.utils.runtime.base import Holder
from uring.utils.runtime.threaded import ThreadedRuntime

_in_job: ContextVar[bool] = ContextVar("in_job", default=False)


class DjangoRuntime(ThreadedRuntime):
    """Cleans up database connections around each job, as Django does around each request."""

    def call_work(self, work: Callable[..., Any], holder: Holder) -> Awaitable[Any]:
        return super().call_work(partial(_call, work), holder)


def _call(work: Callable[[Any], object], holder: Any) -> object:
    holder.wait_lost = partial(_wait_lost, holder)
    return call_and_clean_up(work, holder)


def call_and_clean_up[T](function: Callable[..., T], *arguments: object) -> T:
    """Call project code in one of uring's threads, and close its connections afterwards."""
    close_old_connections()
    try:
        with _in_job.set(True):
            return function(*arguments)
    finally:
        # Close persistent connections too, because the thread exits now and would leak them.
        for each in connections.all(initialized_only=True):
            release(each)
        caches.close_all()


def pool_of(connection: BaseDatabaseWrapper) -> Pool | None:
    # Backends that cannot have a pool lack the attribute, which is no reason for a warning.
    is_configured = connection.settings_dict["OPTIONS"].get("pool")
    return POOL.find(connection) if is_configured or hasattr(connection, POOL.name) else None


def release(connection: BaseDatabaseWrapper) -> None:
    """Close the connection, or return it to its pool unless a job has left state in it."""
    for each in EXECUTE_WRAPPERS.get(connection):
        if isinstance(each, _StateDetector) and each.changed is not None:
            each.changed.close()
            each.changed = None
    connection.close()


class _StateDetector:
    """An execute wrapper that notices statements whose effect would reach the next job."""

    changed: Any = None
    """The driver's connection on which such a statement has run."""

    def __call__(self, execute: Any, sql: Any, params: Any, many: bool, context: Any) -> Any:
        connection = context["connection"]
        text = sql.as_string(connection.connection) if hasattr(sql, "as_string") else str(sql)
        # django-tenants sets the search path for each cursor, so no job depends on the last one's.
        is_managed = hasattr(connection, "schema_name") and text.startswith("SET search_path")
        if not is_managed and changes_session(text):
            self.changed = connection.connection
        return execute(sql, params, many, context)


@receiver(connection_created)
def _detect_state(connection: BaseDatabaseWrapper, **arguments: Any) -> None:
    wrappers = EXECUTE_WRAPPERS.get(connection)
    is_installed = any(isinstance(each, _StateDetector) for each in wrappers)
    if _in_job.get() and not is_installed and pool_of(connection):
        wrappers.insert(0, _StateDetector())  # execute_wrapper() removes the last one


def _wait_lost(holder: Any, timeout: float | timedelta | None = None) -> Any:
    """Close this thread's idle database connections, and then call ``holder.wait_lost``.

    Each partition's handler waits in its own thread.  If every waiting thread kept its connection,
    a process with many partitions could exceed the database's connection limit.
    """
    if check_timeout("timeout", timeout) != 0:
        reset_queries()
        for each in connections.all(initialized_only=True):
            if AUTOCOMMIT.get(each) and not IN_ATOMIC_BLOCK.get(each):
                release(each)
    return type(holder).wait_lost(holder, timeout)
