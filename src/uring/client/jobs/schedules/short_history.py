"""Shortens the history entry in a schedule's transaction, for a cluster above its quota."""

from __future__ import annotations

from typing import Any

from attrs import evolve

from uring.client.jobs.batching import Operations
from uring.client.transactions import get_op, put_op
from uring.core.recipes.quota_hints import Hint
from uring.core.recipes.retry_and_crash_rules import short_error
from uring.core.recipes.schedules.keys import HISTORY
from uring.core.recipes.schedules.state import PastAttempt, encode
from uring.core.recipes.stored_json import decode

HAS_DETAILS = get_op(Hint.DETAILS.for_schedules())


def without_details(operations: Operations) -> Operations:
    """The entry itself stays, because the ring buffer would show an old attempt in its place."""
    if HAS_DETAILS not in operations:
        return operations
    return [_shortened(each) for each in operations if each != HAS_DETAILS]


def _shortened(operation: dict[str, Any]) -> dict[str, Any]:
    put = operation.get("Put")
    if put is None or not put["key"].startswith(HISTORY):
        return operation
    past = decode(PastAttempt, put["store"])
    assert past is not None
    short = evolve(past, error=past.error and short_error(past.error), traceback=None)
    return put_op(put["key"], encode(short))
