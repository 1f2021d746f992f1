"""Merges successive changes to one timer into a single outbox row.

A row holds a *series* of *steps*, and each step is one call of ``set`` or ``cancel``.  A
transaction that finds an existing row cannot know whether that row has already reached the cluster.
If the new change's effect depends on that, as with ``replace=False``, the change is appended as
another step.  The relay then skips the steps that were already applied, according to their receipt
(see ``outbox_guards.py``).

The row's columns hold only the *main* step.  The other steps are in an extra JSON field of the
record.
"""

from collections.abc import Sequence
from typing import Self

import msgspec
from attrs import frozen
from msgspec.structs import replace

from uring.core.recipes.jobs.due_times import TIME_MAX
from uring.core.recipes.jobs.timer_arguments import UNLESS_WAITING, Replace
from uring.core.recipes.jobs.timer_changes import TimerChange
from uring.core.recipes.jobs.timers import ClaimInfo, Record
from uring.core.recipes.stored_json import Stored, decode


class Step(Stored, frozen=True):
    """One call of ``set``, or of ``cancel`` if ``record`` is None."""

    record: Record | None
    replace: Replace
    called: int
    committed: int | None
    number: int = 0
    is_from_job: bool = False
    """Whether a running job made the call, so that it may use a full cluster's headroom."""

    def timer(self) -> Record | None:
        """Return the timer's record, with its ``after`` delay measured from the commit."""
        if self.record is None:
            return None
        due = min(self.record.due + max(0, (self.committed or 0) - self.called), TIME_MAX)
        return replace(self.record, due=due, start=due)


class _Extra(Stored, frozen=True):
    id: str
    replace: Replace
    number: int = 0
    others: tuple[Step, ...] = ()
    is_from_job: bool = False


class _Envelope(Stored, frozen=True):
    outbox: _Extra | None = None


@frozen
class Series:
    id: str
    """The ``change_id`` of the series' first change.  Appending a step does not change it."""
    steps: tuple[Step, ...]

    @classmethod
    def decode(
        cls, change_id: str, text: str | None, replaces: bool, called: int, committed: int | None
    ) -> Self | None:
        """Decode a series from a row's columns, or return None if this release cannot."""
        if text is None:
            return cls(change_id, (Step(None, True, called, committed),))
        record = Record.decode(text)
        envelope = _Envelope.decode(text)
        if record is None or envelope is None:
            return None
        extra = envelope.outbox or _Extra(change_id, replaces)
        steps = [replace(each, committed=each.committed or committed) for each in extra.others]
        steps.append(
            Step(record, extra.replace, called, committed, extra.number, extra.is_from_job)
        )
        return cls(extra.id, tuple(sorted(steps, key=lambda each: each.number)))

    def encode(self) -> str | None:
        """Return the value to store in the row's ``record`` column, or None for a cancellation."""
        main = self.main
        if main.record is None:
            return None
        text = main.record.encode()
        others = tuple(each for each in self.steps if each is not main)
        if not others and main.replace != UNLESS_WAITING and not main.is_from_job:
            return text
        fields = decode(dict[str, msgspec.Raw], text) or {}
        extra = _Extra(self.id, main.replace, main.number, others, main.is_from_job)
        return msgspec.json.encode({**fields, "outbox": extra}).decode()

    @property
    def main(self) -> Step:
        """The step to store in the row's columns.

        It is the last ``set`` that can replace a timer (``replace=True`` or "unless_waiting"), or
        else the first ``set``.  It is a cancellation only if the series contains no ``set``.
        """
        sets = [each for each in self.steps if each.record is not None] or self.steps
        return next((each for each in reversed(sets) if each.replace), sets[0])

    @property
    def replaces(self) -> bool:
        """The value of the row's ``replaces`` column: whether any step can replace a timer."""
        return any(each.replace for each in self.steps)

    @property
    def last_number(self) -> int:
        return self.steps[-1].number

    def followed_by(self, newer: Series) -> Series:
        """Append the single step of ``newer``, and drop the steps that it makes redundant."""
        step = replace(newer.main, number=self.last_number + 1)
        if step.record is None:
            return newer
        if step.replace is True:
            kept = [each for each in self.steps if each.record is None]
        else:
            # Of the steps with the same ``replace`` option, only the first unrelayed one can take
            # effect.  That is the oldest step or, if that was already relayed, a later one.  Keep
            # the oldest step and the new step, and drop those in between.
            repeated = [each for each in self.steps if each.replace == step.replace][1:]
            kept = [each for each in self.steps if each not in repeated]
        return Series(self.id, (*kept, step)) if kept else newer

    def as_change(self, name: str, relayed: int = -1) -> TimerChange | None:
        """Combine any steps after step number ``relayed`` into one change, or return None."""
        steps = [each for each in self.steps if each.number > relayed]
        if not steps:
            return None
        sets = [TimerChange(name, it.timer(), it.replace) for it in steps if it.record is not None]
        if not sets:
            return TimerChange(name, None)
        first, *later = sets
        resets = steps[0].record is None
        return _Combined(name, first.record, resets or first.replace, resets=resets, later=later)


@frozen
class _Combined(TimerChange):
    """Several changes to one timer, applied atomically so that no run can start between them."""

    later: Sequence[TimerChange] = ()

    def overwrites(self, old: Record | None) -> bool:
        own = [each.record.id for each in self.later if each.record is not None]
        return (old is None or old.id not in own) and super().overwrites(old)

    def applied_to(self, old: Record | None, claim: ClaimInfo | None) -> Record | None:
        record = super().applied_to(old, claim)
        for each in self.later:
            record = each.applied_to(record, claim)
        return record
