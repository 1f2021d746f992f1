"""Infers the outcome of a timer's attempt from the transaction that releases its claim.

Nodes can usually tell the outcome, or *ending*, from how the timer's record changes.  When
:func:`apparent_ending` would be wrong, for example because the timer was cancelled during its run,
the worker also writes the real ending to the key ``timers/SET/ending/NAME`` in that transaction,
and deletes the key afterwards.
"""

from typing import Literal

from uring.core.recipes.jobs.timers import Record

type Ending = Literal["succeeded", "failed", "none"]
"""The outcome of an attempt.

A crash counts as "failed".  The value "none" means that the job was snoozed, interrupted or never
called.
"""


def apparent_ending(
    claimed_id: str, old: Record | None, new: Record | None, was_set_during_run: bool
) -> Ending:
    """Infer an attempt's outcome from the change of its record from ``old`` to ``new``."""
    if old is None:
        return "none"
    if new is None:
        return "succeeded"
    if old.id != claimed_id:
        if not was_set_during_run:  # the worker claimed a stale index entry
            return "none"
        return "succeeded" if new.error == old.error else "failed"
    has_moved_on = new.due > old.due and not new.attempts
    if has_moved_on or new.failures > old.failures or new.crashes > old.crashes:
        return "succeeded" if new.error is None else "failed"
    return "none"
