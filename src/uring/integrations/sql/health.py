"""Checks that uring's tables in a database are writable, and that its outbox is not stuck."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial

from uring.client.jobs.error_text import describe_error
from uring.integrations.sql.backend import Backend
from uring.integrations.sql.outbox import Outbox, total_backlog
from uring.integrations.sql.outbox_problems import STUCK_SECONDS
from uring.integrations.sql.table_access import Access, table_access


def database_problems(
    backend: Backend,
    outboxes: Sequence[Outbox],
    call: Callable[[Callable[[], list[str]]], list[str]],
) -> list[str]:
    """Return a description of each problem with the database, or an empty list if it is healthy.

    :param call: Runs the check with a timeout, and raises if the database takes too long.
    """
    try:
        return call(partial(_inspect, backend, outboxes))
    except Exception as error:
        reason = str(describe_error(error)).partition("\n")[0]
        return [f"{backend.title} cannot be reached: {reason}"]


def _inspect(backend: Backend, outboxes: Sequence[Outbox]) -> list[str]:
    for outbox in outboxes:
        with outbox.backend.connect() as connection:
            for table in connection.fence_table, connection.outbox_table:
                access = table_access(connection, table)
                if access is not Access.WRITABLE:
                    return [f"{table} of {backend.title} cannot be used: {access.value}"]
    size, age = total_backlog(outboxes)
    if age < STUCK_SECONDS:
        return []
    return [f"the outbox of {backend.title} is {age:.0f} s behind; waiting changes: {size}"]
