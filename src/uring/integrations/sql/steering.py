"""Prepares an outbox for ``trigger`` and ``cancel_many``, which go directly to the cluster.

A committed change that is still in the outbox would otherwise undo these calls.  ``timers`` is a
Timers object from the blocking or asyncio client, and ``access`` is the result of
``outbox.access()``.
"""

from __future__ import annotations

from typing import Any

from uring.client.argument_checks import check_text
from uring.client.jobs.timers.records import check_concurrency_key
from uring.core.recipes.timers import Keys, Record
from uring.errors import DiskFull
from uring.integrations.sql.backend import unquoted
from uring.integrations.sql.fence_table import look
from uring.integrations.sql.outbox import Outbox
from uring.integrations.sql.outbox_fences import Fence, fence_key
from uring.integrations.sql.outbox_table import Row
from uring.integrations.sql.table_access import Access
from uring.integrations.sql.timer_changes import rows_to_cancel


def before_trigger(timers: Any, name: str, outbox: Outbox, access: Access) -> None:
    outbox.flush_if_used([row.digest for row in rows_to_cancel(timers, name)], access)


def before_cancel_many(
    timers: Any, prefix: str, concurrency_key: str | None, outbox: Outbox, access: Access
) -> int:
    """Relay the pending changes of the timers whose names start with ``prefix``.

    A full cluster refuses those changes.  In that case, cancel the selected timers among them, and
    return their count.
    """
    check_text("prefix", prefix)
    key = check_concurrency_key(concurrency_key)
    if access in (Access.MISSING, Access.FORBIDDEN):
        return 0
    names = outbox.table.names(timers.name)
    digests = [digest for digest, name in names.items() if name.startswith(prefix)]
    try:
        outbox.flush_if_used(digests, access)
    except DiskFull:
        return _cancel_refused_timers(timers, key, outbox, outbox.table.read(digests))
    return 0


def _cancel_refused_timers(timers: Any, key: str | None, outbox: Outbox, rows: list[Row]) -> int:
    names = [
        unquoted(row.name)
        for row in rows
        if (record := _record_after(outbox, row)) and key in (None, record.concurrency_key)
    ]
    outbox.overwrite_waiting_rows([row for name in names for row in rows_to_cancel(timers, name)])
    # Delete the stored timers now, so that cancel_many() does not count them a second time.
    for name in names:
        outbox.backend.wait(timers.cancel(name))
    return len(names)


def _record_after(outbox: Outbox, row: Row) -> Record | None:
    """Return the timer as it would be stored if ``row`` were relayed now."""
    backend = outbox.backend
    keys = Keys(row.set_name)
    key = fence_key(keys, row.digest)
    change = Fence.of(key, backend.wait(look(backend, key))).unrelayed(row)
    stored = Record.of(backend.wait(look(backend, keys.timer + unquoted(row.name))))
    return stored if change is None else change.applied_to(stored, None)
