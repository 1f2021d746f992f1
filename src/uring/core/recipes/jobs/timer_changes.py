"""The effect of setting or cancelling a timer on the one that is stored under its name."""

from collections.abc import Mapping, Sequence
from typing import Any

from attrs import evolve, frozen
from msgspec.structs import replace

from uring.core.recipes.jobs.job_actions import FoundTimer, retry_if_idle
from uring.core.recipes.jobs.timer_arguments import UNLESS_WAITING, Replace
from uring.core.recipes.jobs.timers import ClaimInfo, Record, TimerKeys


@frozen
class TimerChange:
    """A request to set the timer ``name``, or to cancel it if ``record`` is None.

    The change is applied only if ``conditions`` hold.  The operations in ``also`` run in the same
    transaction, even if the timer itself is unchanged.  If ``resets`` is True, the change acts as
    if the timer had been cancelled first.
    """

    name: str
    record: Record | None
    replace: Replace = True
    conditions: Sequence[dict[str, Any]] = ()
    also: Sequence[dict[str, Any]] = ()
    resets: bool = False

    @property
    def is_cancellation(self) -> bool:
        return self.record is None

    def with_trace(self, trace: Mapping[str, Any] | None) -> TimerChange:
        if trace is None or self.record is None:
            return self
        return evolve(self, record=replace(self.record, trace=trace))

    def overwrites(self, old: Record | None) -> bool:
        """Return whether this change replaces the timer ``old``, whatever state its run is in."""
        new = self.record
        if old is None or new is None:
            return True
        if new.id == old.id:
            return False
        return self.resets or (self._replaces(old, is_running=False) and not new.continues(old))

    def writes(
        self, keys: TimerKeys, found: FoundTimer, new: Record | None
    ) -> dict[str, str | None]:
        """Return the key changes that store ``new``, the result of :meth:`applied_to`."""
        old = found.record
        if new == old and not (found.exists and self.overwrites(old)):
            return {}
        return keys.changes(self.name, old, new, found.claim is not None)

    def _replaces(self, old: Record, is_running: bool) -> bool:
        if self.replace == UNLESS_WAITING:
            return is_running or old.failed
        return bool(self.replace)

    def applied_to(self, old: Record | None, claim: ClaimInfo | None) -> Record | None:
        new = self.record
        if old is None or new is None or self.overwrites(old):
            return new
        # The claim may belong to an earlier timer of the same name, which ``old`` has replaced.
        is_running = claim is not None and claim.id == old.id
        if new.id == old.id:
            return old
        if not self._replaces(old, is_running):
            return old.note_request() if self.replace == UNLESS_WAITING else old
        if not new.continues(old):
            return new
        kept = old.with_options_of(new)
        # Skip the write if only the trace differs.
        return old if replace(kept, trace=old.trace) == old else kept


@frozen
class TimerUpdate(TimerChange):
    """A change that derives the timer's new record from the old one, in :meth:`applied_to`."""

    @property
    def is_cancellation(self) -> bool:
        return False

    def overwrites(self, old: Record | None) -> bool:
        return False


@frozen
class TimerRetry(TimerUpdate):
    """A retry that can have ``conditions``, as a repair needs them."""

    now: int = 0

    def applied_to(self, old: Record | None, claim: ClaimInfo | None) -> Record | None:
        return retry_if_idle(old, self.now, is_claimed=claim is not None)
