"""The changes that one outbox row holds, and how a new change joins them.

A writer cannot know whether a waiting row has reached the cluster already.  So a change whose
effect depends on that is appended to the row as a further step, and the relay skips the steps that
it has a receipt for.

The row's columns hold the *main* step, which is all that a relay of 0.5 applies.  Everything else
is in an extra field of the record, which such a relay ignores.  A writer of 0.5 replaces the whole
record, so it cannot leave any of this behind.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Self

import msgspec
from attrs import frozen
from msgspec.structs import replace

from uring.client.jobs.timers.changes import TimerChange
from uring.client.jobs.timers.records import UNLESS_WAITING, Replace
from uring.core.recipes.due_times import TIME_MAX
from uring.core.recipes.stored_json import Stored, decode
from uring.core.recipes.timers import ClaimInfo, Record


class Step(Stored, frozen=True):
    """One call of ``set``, or of ``cancel`` if ``record`` is None."""

    record: Record | None
    replace: Replace
    called: int
    committed: int | None
    number: int = 0

    def timer(self) -> Record | None:
        """Return the record, with its ``after`` delay measured from the commit."""
        if self.record is None:
            return None
        due = min(self.record.due + max(0, (self.committed or 0) - self.called), TIME_MAX)
        return replace(self.record, due=due, start=due)


class _Extra(Stored, frozen=True):
    id: str
    replace: Replace
    number: int = 0
    others: tuple[Step, ...] = ()


class _Envelope(Stored, frozen=True):
    outbox: _Extra | None = None


@frozen
class Series:
    id: str
    """The ID of the change that has begun the series."""
    steps: tuple[Step, ...]

    @classmethod
    def decode(
        cls, change_id: str, text: str | None, replaces: bool, called: int, committed: int | None
    ) -> Self | None:
        """Return the series in a row's columns, or None if this release cannot decode it."""
        if text is None:
            return cls(change_id, (Step(None, True, called, committed),))
        record = Record.decode(text)
        envelope = _Envelope.decode(text)
        if record is None or envelope is None:
            return None
        extra = envelope.outbox or _Extra(change_id, replaces)
        steps = [replace(each, committed=each.committed or committed) for each in extra.others]
        steps.append(Step(record, extra.replace, called, committed, extra.number))
        return cls(extra.id, tuple(sorted(steps, key=lambda each: each.number)))

    def encode(self) -> str | None:
        """Return the value of the column ``record``."""
        main = self.main
        if main.record is None:
            return None
        text = main.record.encode()
        others = tuple(each for each in self.steps if each is not main)
        if not others and main.replace != UNLESS_WAITING:
            return text
        fields = decode(dict[str, msgspec.Raw], text) or {}
        extra = _Extra(self.id, main.replace, main.number, others)
        return msgspec.json.encode({**fields, "outbox": extra}).decode()

    @property
    def main(self) -> Step:
        """The step that would be left if "unless_waiting" meant ``replace=True``."""
        sets = [each for each in self.steps if each.record is not None] or self.steps
        return next((each for each in reversed(sets) if each.replace), sets[0])

    @property
    def replaces(self) -> bool:
        """The value of the column ``replaces``."""
        return any(each.replace for each in self.steps)

    @property
    def last_number(self) -> int:
        return self.steps[-1].number

    def followed_by(self, newer: Series) -> Series:
        """Append the only step of ``newer``, and drop the steps that cannot matter any more."""
        step = replace(newer.main, number=self.last_number + 1)
        if step.record is None:
            return newer
        if step.replace is True:
            kept = [each for each in self.steps if each.record is None]
        else:
            # The first step of a kind wins over the later ones, unless it was relayed already.
            repeated = [each for each in self.steps if each.replace == step.replace][1:]
            kept = [each for each in self.steps if each not in repeated]
        return Series(self.id, (*kept, step)) if kept else newer

    def as_change(self, name: str, relayed: int = -1) -> TimerChange | None:
        """Combine the steps after the number ``relayed``, or return None if there are none."""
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
    """Several changes in one transaction, so that no run can start between them."""

    later: Sequence[TimerChange] = ()

    def overwrites(self, old: Record | None) -> bool:
        own = [each.record.id for each in self.later if each.record is not None]
        return (old is None or old.id not in own) and super().overwrites(old)

    def applied_to(self, old: Record | None, claim: ClaimInfo | None) -> Record | None:
        record = super().applied_to(old, claim)
        for each in self.later:
            record = each.applied_to(record, claim)
        return record
