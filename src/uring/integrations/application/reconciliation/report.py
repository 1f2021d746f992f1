"""Reconciles all of a program's sets, and reports the result."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

from attrs import field, frozen

from uring.client.argument_checks import check_flag
from uring.integrations.application.base import Application
from uring.integrations.application.reconciliation.alarms import clear_alarms, unchecked_sets
from uring.integrations.application.reconciliation.comparison import (
    ProgressLog,
    confirm,
    find_suspects,
)
from uring.integrations.application.reconciliation.entries import Entries
from uring.integrations.application.reconciliation.outboxes import (
    check_vendor,
    relay_waiting_changes,
)
from uring.integrations.application.reconciliation.repair import Repair
from uring.integrations.application.reconciliation.rules import Kind


@frozen
class Reconciliation:
    """The differences that ``reconcile`` has found, before it repaired any of them.

    All lists but ``unchecked`` have pairs of a set's declared name and a timer's or item's name.

    :ivar missing: Expected, but not stored.  This includes a one-off timer whose run is already
        recorded in ``uring_fence``, because it would be skipped.
    :ivar changed: Stored with other data, another concurrency key, recurrence or due time.
    :ivar extra: Stored, but not expected.
    :ivar unchecked: The names of the sets that were left out, because they have no ``expected``
        function.
    :ivar given_up: Stored as expected, but given up.  ``force`` retries these timers.
    :ivar skipped: Different or not expected, but left alone, for example during a run or a retry.
    """

    missing: list[tuple[str, str]] = field(factory=list)
    changed: list[tuple[str, str]] = field(factory=list)
    extra: list[tuple[str, str]] = field(factory=list)
    unchecked: list[str] = field(factory=list)
    given_up: list[tuple[str, str]] = field(factory=list)
    skipped: list[tuple[str, str]] = field(factory=list)

    @property
    def has_differences(self) -> bool:
        """Whether anything is missing, changed or extra."""
        return bool(self.missing or self.changed or self.extra)


class Outcome(NamedTuple):
    found: Reconciliation
    left: Reconciliation
    """What a repair has left as it was."""


def reconcile(
    application: Application[Any],
    apply: bool,
    remove: bool,
    write: Callable[[str], object],
    force: bool = False,
) -> Reconciliation:
    return reconcile_sets(application, apply, remove, write, force).found


def reconcile_sets(
    application: Application[Any],
    apply: bool,
    remove: bool,
    write: Callable[[str], object],
    force: bool,
) -> Outcome:
    """Compare all sets, and repair them if ``apply`` is True.  ``write`` receives the progress."""
    if check_flag("remove", remove) > check_flag("apply", apply):
        raise ValueError("remove needs apply; without both, the report lists what is extra")
    if check_flag("force", force) and not apply:
        raise ValueError("force needs apply; without both, the report lists what is skipped")
    sets: list[Entries] = [make() for make in application.registry.expectations.values()]
    for entries in sets:
        check_vendor(entries)
        if apply:
            relay_waiting_changes(entries)
    found = Reconciliation(unchecked=unchecked_sets(application))
    left = Reconciliation(unchecked=found.unchecked)
    unfinished = []
    # Call every function before the first change, so that nothing is removed if one of them raises.
    suspects = [find_suspects(entries, ProgressLog(entries, write)) for entries in sets]
    for entries, names in zip(sets, suspects, strict=True):
        progress = ProgressLog(entries, write)
        if not apply:
            _add(found, entries, confirm(entries, progress, names))
            continue
        repair = Repair(entries, progress, removes=remove, force=force)
        repair.run(names)
        _add(found, entries, repair.repaired | repair.left)
        _add(left, entries, repair.left)
        if "skipped" in repair.left.values():
            unfinished.append(entries.outbox_name)
    if apply:
        clear_alarms(application, kept=unfinished)
    return Outcome(found, left)


def _add(report: Reconciliation, entries: Entries, kinds: Mapping[str, Kind]) -> None:
    for name in sorted(kinds):
        getattr(report, kinds[name]).append((entries.name, name))
