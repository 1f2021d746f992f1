"""Reconciles all of a program's sets, and reports the result."""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import Any

from attrs import field, frozen

from uring.client.internal import check_flag
from uring.integrations.application.base import Application
from uring.integrations.application.reconciliation.comparison import (
    CHUNK_NAMES,
    Confirmation,
    Kind,
    Progress,
    find_suspects,
)
from uring.integrations.application.reconciliation.entries import Entries
from uring.integrations.application.reconciliation.repair import Repair, relay_waiting_changes
from uring.utils.batching import batched


@frozen
class Reconciliation:
    """The differences that ``reconcile`` has found, before it repaired any of them.

    The first three lists have pairs of a set's declared name and the name of a timer or item.

    :ivar missing: Expected, but not stored.  This includes a timer whose current run is already
        recorded in ``uring_fence``, because it would be skipped.
    :ivar changed: Stored with other data, another concurrency key, recurrence or due time.
    :ivar extra: Stored, but not expected.
    :ivar unchecked: The names of the sets that were left out, because they have no ``expected``
        function.
    """

    missing: list[tuple[str, str]] = field(factory=list)
    changed: list[tuple[str, str]] = field(factory=list)
    extra: list[tuple[str, str]] = field(factory=list)
    unchecked: list[str] = field(factory=list)

    @property
    def has_differences(self) -> bool:
        """Whether anything is missing, changed or extra."""
        return bool(self.missing or self.changed or self.extra)


def reconcile(
    application: Application[Any], apply: bool, remove: bool, write: Callable[[str], object]
) -> Reconciliation:
    """Compare all sets, and repair them if ``apply`` is True.  ``write`` receives the progress."""
    if check_flag("remove", remove) > check_flag("apply", apply):
        raise ValueError("remove needs apply; without both, the report lists what is extra")
    registry = application.registry
    sets: list[Entries] = [make_entries() for make_entries in registry.expectations.values()]
    report = Reconciliation(unchecked=registry.sets_without_expectation())
    if apply:
        for entries in sets:
            relay_waiting_changes(entries)
    # Call every function before the first change, so that nothing is removed if one of them raises.
    suspects = [find_suspects(entries, Progress(entries, write)) for entries in sets]
    for entries, names in zip(sets, suspects, strict=True):
        progress = Progress(entries, write)
        if apply:
            found = Repair(entries, progress, removes=remove).run(names)
        else:
            found = _confirm(entries, progress, names)
        for name in sorted(found):
            getattr(report, found[name]).append((entries.name, name))
    if apply:
        application.clear_divergence()
    return report


def _confirm(entries: Entries, progress: Progress, suspects: Collection[str]) -> dict[str, Kind]:
    found: dict[str, Kind] = {}
    for chunk in batched(sorted(suspects), CHUNK_NAMES):
        for batch in Confirmation(entries, progress, set(chunk)).differences():
            found |= {each.name: each.kind for each in batch}
    return found
