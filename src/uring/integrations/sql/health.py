"""Checks that uring's tables in a database are writable, and that its outbox is not stuck."""

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

from uring.client import HealthProblem
from uring.client.workers.error_text import describe_error
from uring.integrations.sql.backend import Backend
from uring.integrations.sql.outbox import Outbox, total_backlog
from uring.integrations.sql.outbox_problems import OldRows
from uring.integrations.sql.table_access import Access, table_access

PROGRESS_SECONDS = 1.0
"""How long the check watches old rows for progress before it reports them."""
_POLL_SECONDS = 0.1
type Call = Callable[[Callable[[], Any]], Any]


def database_problems(
    backend: Backend, outboxes: Sequence[Outbox], call: Call
) -> list[HealthProblem]:
    """Return a description of each problem with the database, or an empty list if it is healthy.

    :param call: Runs a query with a timeout, and raises if the database takes too long.
    """
    try:
        return call(partial(_inspect, backend, outboxes)) or _delays(backend, outboxes, call)
    except Exception as error:
        reason = str(describe_error(error)).partition("\n")[0]
        return [HealthProblem(f"{backend.title} cannot be reached: {reason}", "database")]


def _inspect(backend: Backend, outboxes: Sequence[Outbox]) -> list[HealthProblem]:
    for outbox in outboxes:
        with outbox.backend.connect() as connection:
            for table in connection.fence_table, connection.outbox_table:
                access = table_access(connection, table)
                if access is not Access.WRITABLE:
                    text = f"{table} of {backend.title} cannot be used: {access.value}"
                    return [HealthProblem(text, "database")]
    return []


def _delays(backend: Backend, outboxes: Sequence[Outbox], call: Call) -> list[HealthProblem]:
    if not any(_is_stuck(each, call) for each in outboxes):
        return []
    size, age = call(partial(total_backlog, outboxes))
    text = f"the outbox of {backend.title} is {age:.0f} s behind; waiting changes: {size}"
    return [HealthProblem(text, "outbox")]


def _is_stuck(outbox: Outbox, call: Call) -> bool:
    runtime = outbox.backend.context.runtime
    old_rows = OldRows(outbox.table)
    if call(old_rows.stuck_row) is None:
        return False
    deadline = runtime.seconds() + PROGRESS_SECONDS
    while runtime.seconds() < deadline:
        outbox.backend.wait(runtime.sleep(_POLL_SECONDS))
        if call(old_rows.stuck_row) is None:
            return False
    return True
