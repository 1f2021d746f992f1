"""Gives a deadline to the query with which a pool checks a connection that uring has asked for.

That query runs before uring has the connection.  On a silent connection, it would hang, and so
would the next request on the pool's next connection.  Neither psycopg's pool nor SQLAlchemy has a
hook for this, so the function that makes the check is wrapped.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any

from attrs import frozen

from uring.integrations.sql.backend import Connection
from uring.integrations.sql.deadlines import deadline

_asking: ContextVar[Connection | None] = ContextVar("asking", default=None)


@contextmanager
def checking_out(connection: Connection) -> Iterator[None]:
    with _asking.set(connection):
        yield


@frozen
class BoundedCheck:
    """Wraps a pool's ``check``.  Outside :func:`checking_out`, it changes nothing."""

    check: Callable[[Any], Any]
    driver_of: Callable[[Any], Any] = lambda each: each
    on_failure: Callable[[], object] = lambda: None

    def __call__(self, checked: Any) -> Any:
        asking = _asking.get()
        if asking is None:
            return self.check(checked)
        driver = self.driver_of(checked)
        try:
            with deadline(asking.context.runtime, driver, asking.statement_seconds):
                return self.check(checked)
        except Exception:
            self.on_failure()
            raise
