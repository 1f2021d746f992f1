"""How an attempt has ended, as nodes read it from the release of its claim.

The timer's record usually shows that.  Where :func:`apparent_ending` would be wrong, for example
because the timer was cancelled during its run, the release also stores the true ending in the key
``timers/SET/ending/NAME``, which the worker then deletes.
"""

from __future__ import annotations

from typing import Literal, TypeAlias

from uring.core.recipes.timers import Record

Ending: TypeAlias = Literal["succeeded", "failed", "none"]
"""A crash is a failure.  "none" means that the job was snoozed, interrupted or never called."""


def apparent_ending(
    claimed_id: str, old: Record | None, new: Record | None, was_set_during_run: bool
) -> Ending:
    """Return the ending that a release suggests by changing the record from ``old`` to ``new``."""
    if old is None:
        return "none"
    if new is None:
        return "succeeded"
    if old.id != claimed_id:
        if not was_set_during_run:  # the index entry was outdated
            return "none"
        return "succeeded" if new.error == old.error else "failed"
    has_moved_on = new.due > old.due and not new.attempts
    if has_moved_on or new.failures > old.failures or new.crashes > old.crashes:
        return "succeeded" if new.error is None else "failed"
    return "none"
