"""Repairs a set in rounds, while the program and its workers keep changing it.

Each round compares some entries, and writes those that differ.  An entry that has changed in
between, or whose job is running, is left to the next round.  No lock is held during a comparison.

The writer does not notice all direct changes.  The function is therefore called once more, and
entries whose expectation has changed since their repair are repaired again.
"""

import math
from collections.abc import Collection, Mapping, Sequence
from typing import Any

from attrs import define, field

from uring.core.recipes.jobs.timer_changes import TimerChange, TimerRetry
from uring.errors import Unavailable
from uring.integrations.application.reconciliation.comparison import (
    CHUNK_NAMES,
    ROUNDS,
    Confirmation,
    Difference,
    ProgressLog,
    read_expected,
)
from uring.integrations.application.reconciliation.entries import Entries
from uring.integrations.application.reconciliation.rules import Expectation, Kind
from uring.integrations.application.reconciliation.writer import Write, Writer
from uring.integrations.sql.outbox_table import Row
from uring.utils.batching import slices

PAUSE_SECONDS = 1.0
"""The delay before the repair returns to entries that an open transaction has locked."""
RUNNING_SECONDS = 10.0
"""How long the repair of a set waits for running timers."""
POLL_SECONDS = 0.1


@define
class _Round:
    written: dict[str, Expectation | None] = field(factory=dict)
    """The expectation according to which each entry was repaired."""
    unsettled: set[str] = field(factory=set)
    locked: set[str] = field(factory=set)
    running: set[str] = field(factory=set)


class Repair:
    def __init__(
        self, entries: Entries, progress: ProgressLog, *, removes: bool, force: bool
    ) -> None:
        self.repaired: dict[str, Kind] = {}
        """How each repaired entry had differed."""
        self.left: dict[str, Kind] = {}
        """The entries that still differ."""
        self._entries = entries
        self._progress = progress
        self._removes = removes
        self._force = force
        self._runtime = entries.application.context.runtime
        self._writer = Writer(entries)
        self._round = _Round()
        self._deadline = math.inf

    def run(self, suspects: Collection[str]) -> None:
        """Repair the suspects that really differ."""
        self._writer.take_over()
        names = set(suspects)
        rounds = 0
        while names and rounds < ROUNDS:
            self._round = _Round()
            for chunk in slices(sorted(names), CHUNK_NAMES):
                with self._writer.watching(chunk) as locked:
                    self._repair(set(chunk), locked)
            names = self._round.unsettled | self._outdated()
            if self._round.locked:
                self._sleep(PAUSE_SECONDS)
            if self._wait_for_running(has_other_work=bool(names)):
                names |= self._round.running
            else:
                rounds += 1
        if locked := self._round.locked:
            raise Unavailable(
                f"{len(locked)} of {self._entries.title}, such as {min(locked)!r}, "
                "were not repaired, because open transactions are changing them; try again"
            )

    def _repair(self, names: set[str], locked: set[str]) -> None:
        rows: dict[str, Row] = {}

        def keep_row(name: str, value: Any) -> None:
            [rows[name]] = self._entries.rows_to_store(name, value)

        for name in names:
            self.left.pop(name, None)
        confirmation = Confirmation(
            self._entries, self._progress, names, keep_row, force=self._force
        )
        for differences in confirmation.differences():
            writes = self._plan(differences, rows)
            written = self._writer.write(writes)
            self._round.unsettled |= writes.keys() - written
            self._round.locked |= (writes.keys() - written) & locked
            for name, kind, _ in differences:
                if name in written:
                    self.repaired.setdefault(name, kind)
                    self._round.written[name] = confirmation.expected.get(name)
                elif name in writes or name in self._round.running:
                    self.left[name] = "skipped"
                else:
                    self.left[name] = kind
        # An outdated timer may have run and finished meanwhile, and is then missing.
        self._round.unsettled |= confirmation.undecided
        for name in confirmation.undecided - confirmation.set_again:
            self.left[name] = "skipped"

    def _plan(self, differences: Sequence[Difference], rows: Mapping[str, Row]) -> dict[str, Write]:
        """Return the writes for the differences, and note those that must wait for their job."""
        writes = {}
        for each in differences:
            if each.stored.state == "running":
                self._round.running.add(each.name)
            elif change := self._change_for(each, rows):
                writes[each.name] = Write(change, each.stored)
        # A new timer has another ID, so the row of the old one's run would not stop it.
        for name in self._entries.committing({name: it.compared for name, it in writes.items()}):
            self._round.running.add(name)
            del writes[name]
        return writes

    def _change_for(self, difference: Difference, rows: Mapping[str, Row]) -> TimerChange | None:
        name, kind, stored = difference
        if kind == "skipped" or stored.has_call:
            return None
        now = self._entries.now()
        if kind == "given_up":
            is_retried = self._force and name not in self.repaired
            return TimerRetry(name, None, now=now) if is_retried else None
        if kind == "extra":
            is_own = self.repaired.get(name) == "missing"
            return TimerChange(name, None) if self._removes or is_own else None
        row = rows[name]
        return row._replace(committed=row.committed or now).as_change()

    def _wait_for_running(self, has_other_work: bool) -> bool:
        """Wait until another round is useful, and return whether it includes the running timers."""
        running = sorted(self._round.running)
        seconds = self._runtime.seconds
        if not running or seconds() >= self._deadline:
            return False
        self._deadline = min(self._deadline, seconds() + RUNNING_SECONDS)
        while not has_other_work and seconds() < self._deadline:
            self._sleep(POLL_SECONDS)
            if any(each.state != "running" for each in self._entries.read(running).values()):
                break
        return True

    def _sleep(self, seconds: float) -> None:
        self._entries.backend.wait(self._runtime.sleep(seconds))

    def _outdated(self) -> set[str]:
        """Return the repaired entries of which the program now expects something else.

        The cluster is not compared, because a recreated timer may have run and finished already.
        """
        written = self._round.written
        expected = read_expected(self._entries, self._progress, written) if written else {}
        return {name for name in written if expected.get(name) != written[name]}
