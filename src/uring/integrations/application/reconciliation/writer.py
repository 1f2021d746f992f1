"""Writes a repair's changes to the cluster, unless their entries have changed since the comparison.

The changes bypass the outbox, because relays apply rows unconditionally.  Each transaction checks:

- The revisions of the entry and its claim.  That excludes everything that a worker does.
- The entry's guard key, which was read before the entry's placeholder was last seen.  A change that
  the program has committed earlier has overwritten the placeholder.  A later one is either relayed
  first, and changes the guard, or is relayed afterwards, and wins.

A timer that was set and has finished looks as if it had never existed.  So a transaction that
creates an entry also rewrites the guard, and a delayed copy of it fails.  Only one repair can have
an entry's placeholder, and it rewrites the guard first, which stops its predecessor's requests.

A repair therefore needs no lock, and neither undoes a change nor repeats a run.
"""

from collections.abc import Collection, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from typing import NamedTuple

from attrs import evolve

from uring.core.recipes.jobs.timer_changes import TimerChange
from uring.errors import DiskFull
from uring.integrations.application.reconciliation.entries import Entries
from uring.integrations.application.reconciliation.outboxes import outboxes_with
from uring.integrations.application.reconciliation.rules import Stored
from uring.integrations.sql.divergence.detector import note_activity
from uring.integrations.sql.outbox_guards import (
    guard_key,
    keys_of,
    read_guards,
    refuse_older_relays,
)
from uring.integrations.sql.outbox_placeholders import Placeholders
from uring.integrations.sql.outbox_table import timer_digest
from uring.integrations.sql.table_access import Access

CONFLICTS_MAX = 20
"""How many attempts in a row can write nothing, before the rest is compared again."""


class Write(NamedTuple):
    change: TimerChange
    compared: Stored


class Writer:
    def __init__(self, entries: Entries) -> None:
        self._entries = entries
        self._keys = keys_of(entries.outbox_name)
        # All outboxes get the same ID, because two aliases can lead to one database.
        repair_id = entries.application.context.runtime.random_bytes(8).hex()
        self._placeholders = [
            Placeholders(outbox, entries.outbox_name, repair_id)
            for outbox in outboxes_with(entries, Access.WRITABLE)
        ]
        self._disk_full: DiskFull | None = None

    def take_over(self) -> None:
        """Delete the placeholders of earlier repairs, which may have been killed."""
        for placeholders in self._placeholders:
            placeholders.delete_all()

    @contextmanager
    def watching(self, names: Collection[str]) -> Iterator[set[str]]:
        """Compare and write in this block.  It yields the names that a transaction has locked."""
        with ExitStack() as block:
            locked: set[str] = set()
            for placeholders in self._placeholders:
                locked |= block.enter_context(placeholders).insert(names)
            self._refuse_older_requests(names)
            yield locked

    def write(self, writes: Mapping[str, Write]) -> set[str]:
        """Return the names of the entries that were changed.  Compare the others again."""
        waiting = dict(writes)
        written: set[str] = set()
        conflicts = 0
        while waiting and conflicts < CONFLICTS_MAX:
            applied = self._try(waiting)
            written |= applied
            conflicts = 0 if applied else conflicts + 1
        return written

    def _try(self, waiting: dict[str, Write]) -> set[str]:
        """Send some of the writes, and remove those from ``waiting`` that are done or outdated."""
        entries = self._entries
        selected = self._select(waiting)
        changes = self._guarded(selected)
        results = zip(changes, entries.change(changes), strict=True)
        applied = {change.name for change, result in results if result.is_applied}
        if applied:
            note_activity(entries.backend, [entries.outbox_name])
        # Many entries share a guard, so another one's change may have caused a refusal.
        refused = entries.read([each.name for each in changes if each.name not in applied])
        for name, write in selected.items():
            if refused.get(name) != write.compared:
                del waiting[name]
        return applied

    def _select(self, waiting: Mapping[str, Write]) -> dict[str, Write]:
        """Return writes that do not make each other's conditions fail."""
        if existing := {name: write for name, write in waiting.items() if write.compared.exists}:
            return existing
        if self._disk_full is not None:
            raise self._disk_full
        one_per_guard = {self._guard_key(name): name for name in waiting}
        return {name: waiting[name] for name in one_per_guard.values()}

    def _guarded(self, writes: Mapping[str, Write]) -> list[TimerChange]:
        """Return the changes whose placeholders remain, with their conditions."""
        wanted = sorted(set(map(self._guard_key, writes)))
        guards = self._entries.ask(lambda store: read_guards(self._keys, wanted, store.calls))
        names = set(writes)
        for placeholders in self._placeholders:
            names &= placeholders.remaining(writes)
        changes = []
        for name in sorted(names):
            change, compared = writes[name]
            guard = guards[self._guard_key(name)]
            conditions = [*guard.is_unchanged, *self._entries.is_unchanged(name, compared)]
            also = [] if compared.exists else [guard.interrupt()]
            changes.append(evolve(change, conditions=conditions, also=also))
        return changes

    def _refuse_older_requests(self, names: Collection[str]) -> None:
        digests = [timer_digest(self._entries.outbox_name, name) for name in names]
        self._disk_full = None
        try:
            self._entries.ask(lambda store: refuse_older_relays(self._keys, digests, store.calls))
        except DiskFull as error:
            # Only creating an entry depends on this step, so extra ones can still be removed.
            self._disk_full = error

    def _guard_key(self, name: str) -> str:
        return guard_key(self._keys, timer_digest(self._entries.outbox_name, name))
