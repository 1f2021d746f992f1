"""Repairs a set, without undoing the changes that the program commits meanwhile.

A placeholder is put into the outbox for each suspect, before the ``expected`` function is called.
A change that commits earlier is seen by the function.  One that commits later overwrites the
placeholder, and the repair only replaces placeholders.  So no lock is held while the function runs.

A direct change does not touch the placeholders.  The function is therefore called once more, and
entries whose expectation has changed since their repair are repaired again.
"""

from __future__ import annotations

from collections.abc import Collection
from contextlib import suppress
from typing import Any

from uring.errors import Unavailable
from uring.integrations.application.reconciliation.comparison import (
    CHUNK_NAMES,
    Confirmation,
    Difference,
    Kind,
    Progress,
    read_expected,
)
from uring.integrations.application.reconciliation.entries import Entries
from uring.integrations.sql.outbox import outbox_of
from uring.integrations.sql.outbox_placeholders import Placeholders
from uring.integrations.sql.outbox_table import Row
from uring.integrations.sql.table_access import Access
from uring.utils.batching import batched

ROUNDS = 5
PAUSE_SECONDS = 1.0
"""The delay before the repair returns to entries that an open transaction has locked."""


def relay_waiting_changes(entries: Entries) -> None:
    """Empty the outbox before a repair, because a restored database can have old changes in it."""
    backend = entries.application.database_of(entries.using)
    outbox = outbox_of(backend, entries.outbox_name)
    if (access := outbox.access()) is not Access.WRITABLE:
        raise Unavailable(
            f"{entries.title} cannot be repaired through the outbox of {backend.title}: "
            f"{access.value}"
        )
    with suppress(Unavailable):  # an open transaction has locked a row, and its change will win
        outbox.flush(outbox.table.names(entries.outbox_name))


class Repair:
    def __init__(self, entries: Entries, progress: Progress, *, removes: bool) -> None:
        self._differences: dict[str, Kind] = {}
        self._entries = entries
        self._progress = progress
        self._removes = removes
        self._backend = entries.application.database_of(entries.using)
        self._outbox = outbox_of(self._backend, entries.outbox_name)
        self._written: dict[str, bytes | None] = {}
        """The expectation according to which each entry was repaired in this round."""
        self._created: set[str] = set()
        self._unsettled: set[str] = set()
        self._locked: set[str] = set()

    def run(self, suspects: Collection[str]) -> dict[str, Kind]:
        """Repair the suspects that really differ, and return how they differed."""
        names = set(suspects)
        placeholders = Placeholders(self._outbox, self._entries.outbox_name)
        placeholders.delete_all()  # an earlier repair may have been killed
        for _ in range(ROUNDS):
            if not names:
                break
            self._written = {}
            self._unsettled = set()
            self._locked = set()
            for chunk in batched(sorted(names), CHUNK_NAMES):
                with placeholders:
                    self._repair(placeholders, chunk)
            if self._locked:
                self._backend.wait(self._backend.context.runtime.sleep(PAUSE_SECONDS))
            names = self._unsettled | self._locked | self._outdated()
        if self._locked:
            raise Unavailable(
                f"{len(self._locked)} of {self._entries.title}, such as {min(self._locked)!r}, "
                "were not repaired, because open transactions are changing them; try again"
            )
        return self._differences

    def _repair(self, placeholders: Placeholders, names: Collection[str]) -> None:
        rows: dict[str, Row] = {}

        def keep_row(name: str, value: Any) -> None:
            [rows[name]] = self._entries.rows_to_store(name, value)

        placed, locked = placeholders.insert(names)
        self._locked |= locked
        if not placed:
            return
        confirmation = Confirmation(self._entries, self._progress, placed, keep_row)
        for differences in confirmation.differences():
            wanted = {}
            for each in differences:
                self._differences.setdefault(each.name, each.kind)
                if row := self._row_for(each, rows.pop(each.name, None)):
                    wanted[each.name] = row
            replaced = placeholders.replace(wanted)
            self._unsettled |= wanted.keys() - replaced
            self._written |= {name: confirmation.expected.get(name) for name in replaced}
            self._created |= {it.name for it in differences if it.kind == "missing"} & replaced
            self._outbox.flush([wanted[name].digest for name in replaced])
        # An outdated timer may have run and finished meanwhile, and is then missing.
        self._unsettled |= confirmation.undecided

    def _row_for(self, difference: Difference, to_store: Row | None) -> Row | None:
        [to_remove] = self._entries.rows_to_remove(difference.name)
        if to_store is None:
            return to_remove if self._removes or difference.name in self._created else None
        # Setting a recurring timer again would keep its ID, and with it the recorded run.
        if difference.stored is not None and difference.stored.recorded_run is not None:
            return to_remove.followed_by(to_store)
        return to_store

    def _outdated(self) -> set[str]:
        """Return the repaired entries of which the program now expects something else.

        The cluster is not compared, because a recreated timer may have run and finished already.
        """
        written = self._written
        expected = read_expected(self._entries, self._progress, written) if written else {}
        return {name for name in written if expected.get(name) != written[name]}
