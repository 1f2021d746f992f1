"""Reconciles all of a program's sets, and reports the result."""

from collections.abc import Callable, Collection, Mapping
from contextlib import nullcontext, suppress
from typing import Any, NamedTuple

from attrs import field, frozen

from uring.core.recipes.argument_checks import check_flag
from uring.core.recipes.jobs.celery_names import DELAYED_TASKS
from uring.integrations.application.base import Application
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
from uring.integrations.sql.divergence.detector import Detector, is_enabled
from uring.integrations.sql.divergence.rows import CounterRows, Unusable


@frozen
class Reconciliation:
    """The differences that ``reconcile`` has found, before it repaired any of them.

    All lists but ``unchecked`` have pairs of a set's declared name and a timer's or item's name.

    uring compares the data, the concurrency key and the recurrence, but not ``missed``.  The due
    time counts only if the function yields ``at=``, and must differ by a second or more.  For a
    snoozed, retrying or given-up timer, uring compares the run's original due time, and ignores a
    difference if both times have passed.

    A timer or item with a change that waits in an outbox is ignored.  A given-up timer that is not
    expected counts as no difference.

    A repair changes a timer only if it is still the one that was compared, and is not running, for
    which it waits up to ten seconds.  It holds no lock while your function runs, and a change that
    is committed through the outbox meanwhile always wins.  A recurring timer with an unchanged
    recurrence keeps its due runs.  A set with ``skipped`` timers keeps its alarm.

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


def reconcile_sets(
    application: Application[Any],
    apply: bool,
    remove: bool,
    write: Callable[[str], object],
    force: bool = False,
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
    found = Reconciliation(unchecked=_unchecked_sets(application))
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
        _clear_alarms(application, kept=unfinished)
    return Outcome(found, left)


def _add(report: Reconciliation, entries: Entries, kinds: Mapping[str, Kind]) -> None:
    for name in sorted(kinds):
        getattr(report, kinds[name]).append((entries.name, name))


def _unchecked_sets(application: Application[Any]) -> list[str]:
    """Return the names of the sets that have no ``expected`` function."""
    # Only a process that sends Celery's delayed tasks declares their set, but its counter shows it.
    delayed = set()
    for backend in application.used_databases():
        with suppress(Unusable):
            for name, row in CounterRows(backend).read().items():
                if name.endswith(DELAYED_TASKS) and row.label.prefix == backend.prefix:
                    delayed.add(name.removeprefix(backend.prefix))
    return application.registry.sets_without_expectation(delayed)


def _clear_alarms(application: Application[Any], kept: Collection[str]) -> None:
    """End the alarms of the declared sets, except for those with the outbox names ``kept``."""
    used = application.used_databases()
    for backend in filter(is_enabled, application.databases()):
        names = application.sets_in(backend)
        # A database that the program is not known to use may be a replica, or may be down.
        with nullcontext() if backend in used else suppress(Exception):
            detector = backend.wait(Detector.of(backend))
            backend.wait(detector.clear(names.difference(kept), is_used=backend in used))
