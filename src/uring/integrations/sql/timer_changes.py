"""Validates the arguments of ``set``, ``set_many`` and ``cancel``, and builds their outbox rows.

``timers`` is a Timers object from the blocking or asyncio client.  Each function raises the same
errors for invalid arguments as the corresponding Timers method.
"""

from collections.abc import Mapping
from typing import Any

from uring.client.data_types import UNTYPED
from uring.client.internal import context_of, data_type_of, keep_of
from uring.client.jobs.run import calling_run
from uring.client.jobs.time_travel import job_time
from uring.client.jobs.timers.timers import prepare_change, prepare_changes
from uring.client.workers.tracing import current_trace
from uring.core.recipes.jobs.timer_arguments import Replace
from uring.core.recipes.jobs.timer_changes import TimerChange
from uring.integrations.sql.backend import quoted
from uring.integrations.sql.change_series import Series, Step
from uring.integrations.sql.outbox_table import Row, timer_digest


def rows_to_set(timers: Any, name: str, given: Mapping[str, Any]) -> list[Row]:
    now = job_time(context_of(timers))
    change = prepare_change(now, name, given, data_type_of(timers))
    trace = current_trace(context_of(timers).tracers)
    return [_row(timers, change.with_trace(trace), now, given)]


def rows_to_set_many(timers: Any, given: Mapping[str, Any], replace: Replace) -> list[Row]:
    now = job_time(context_of(timers))
    changes = prepare_changes(now, given, replace, data_type_of(timers))
    trace = current_trace(context_of(timers).tracers)
    return [_row(timers, each.with_trace(trace), now, given[each.name]) for each in changes]


def rows_to_cancel(timers: Any, name: str) -> list[Row]:
    now = job_time(context_of(timers))
    prepare_change(now, name, {"after": 0}, UNTYPED)
    return [_row(timers, TimerChange(name, None), now, {})]


def _row(timers: Any, change: TimerChange, now: float, arguments: Mapping[str, Any]) -> Row:
    called = int(now * 1000)
    committed = called if arguments.get("after") is None else None
    change_id = context_of(timers).runtime.random_bytes(16).hex()
    is_from_job = calling_run() is not None
    step = Step(change.record, change.replace, called, committed, is_from_job=is_from_job)
    series = Series(change_id, (step,))
    return Row(
        digest=timer_digest(timers.name, change.name),
        change_id=change_id,
        timers=quoted(timers.name),
        name=quoted(change.name),
        record=series.encode(),
        replaces=series.replaces,
        keep=keep_of(timers),
        called=called,
        committed=committed,
    )
