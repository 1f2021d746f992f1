"""Validates the arguments of ``set``, ``set_many`` and ``cancel``, and builds their outbox rows.

``timers`` is a Timers object from the blocking or asyncio client.  Each function raises the same
errors for invalid arguments as the corresponding Timers method.
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from typing import Any

from uring.client.jobs.time_travel import job_time
from uring.client.jobs.timers.changes import TimerChange
from uring.client.jobs.timers.timers import prepare_change, prepare_changes
from uring.integrations.sql.backend import core_of, quoted
from uring.integrations.sql.outbox_table import Row, timer_digest


def rows_to_set(timers: Any, name: str, given: Mapping[str, Any]) -> list[Row]:
    now = job_time(core_of(timers)._context)
    return [_row(timers, prepare_change(now, name, given), now, given)]


def rows_to_set_many(timers: Any, given: Mapping[str, Any], replace: bool) -> list[Row]:
    now = job_time(core_of(timers)._context)
    changes = prepare_changes(now, given, replace)
    return [_row(timers, change, now, given[change.name]) for change in changes]


def rows_to_cancel(timers: Any, name: str) -> list[Row]:
    now = job_time(core_of(timers)._context)
    prepare_change(now, name, {"after": 0})
    return [_row(timers, TimerChange(name, None), now, {})]


def _row(timers: Any, change: TimerChange, now: float, arguments: Mapping[str, Any]) -> Row:
    core, called = core_of(timers), int(now * 1000)
    return Row(
        digest=timer_digest(core.name, change.name),
        change_id=os.urandom(16).hex(),
        timers=quoted(core.name),
        name=quoted(change.name),
        record=None if change.record is None else change.record.encode(),
        replaces=change.replace,
        keep=core._keep,
        called=called,
        committed=called if arguments.get("after") is None else None,
    )
