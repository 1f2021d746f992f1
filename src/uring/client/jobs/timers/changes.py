"""Sets and cancels one timer, while workers and other processes may be changing it too."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from itertools import count
from typing import Any

from msgspec.structs import replace

from uring.client.errors import InvalidValue
from uring.client.key_calls import KeyCalls
from uring.client.results import Item
from uring.client.transactions import compare, delete_op, get_op, put_op
from uring.errors import UringError
from uring.recipes.timers import ClaimInfo, Keys, Record

CONFLICTS_MAX = 3
"""After this many conflicts, a timer is overwritten without regard to its current state."""


def as_operations(changes: Mapping[str, str | None]) -> list[dict[str, Any]]:
    return [delete_op(key) if it is None else put_op(key, it) for key, it in changes.items()]


async def change_timer(
    calls: KeyCalls, keys: Keys, name: str, new: Record | None
) -> tuple[bool, Record | None]:
    """Set a timer, or cancel it; return whether there was one, and the record that is stored now.

    The first try assumes that there is no timer, so that a new one needs a single request.
    """
    timer_key, run_key = keys.timer + name, keys.run + name
    timer: Item | None = None
    claim: Item | None = None
    tries = calls._tries(f"the timer {name!r}")
    for conflicts in count():
        old, stored = Record.of(timer), new
        if old is not None and new is not None and new.continues(old):
            if old.with_options_of(new) == old:
                return True, old
            stored = _continued(old, new, ClaimInfo.of(claim))
        elif conflicts >= CONFLICTS_MAX:
            return await _overwrite(next(tries), keys, name, new), new
        is_same = [
            compare(timer_key, "revision", 0 if timer is None else timer.revision),
            compare(run_key, "created", 0 if claim is None else claim.created),
        ]
        changes = as_operations(keys.changes(name, old, stored, claim is not None))
        done = await next(tries).txn(is_same, changes, [get_op(timer_key), get_op(run_key)])
        if done.succeeded:
            break
        timer, claim = done.results
    return timer is not None, stored


def _continued(old: Record, new: Record, claim: ClaimInfo | None) -> Record:
    """Return the record with the state of ``old``, and the options and data of ``new``."""
    if claim is None or claim.merges or claim.id != old.id:
        return old.with_options_of(new)
    # A worker of 0.4 would overwrite the change, so replace the timer from its next due time on.
    with suppress(InvalidValue):
        following = old.timetable.after(old.begin(claim.started).due)
        return replace(new, due=following, start=following)
    return new


async def _overwrite(calls: KeyCalls, keys: Keys, name: str, new: Record | None) -> bool:
    """Replace a timer that changes faster than a round trip; return whether there was one.

    Its key in the index is deleted afterwards.  If that fails, a worker finds the key out of date.
    """
    changes = keys.changes(name, None, new) | {keys.failed + name: None}
    replaced = (await calls.txn(then=as_operations(changes))).results[0]
    if old := Record.of(replaced):
        key = keys.due_key(name, old.start)
        with suppress(UringError):
            await calls.txn([compare(key, "value", old.entry.encode())], [delete_op(key)])
    return replaced is not None
