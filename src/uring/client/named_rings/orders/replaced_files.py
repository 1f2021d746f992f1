"""Lists the files that loads have set aside, and deletes those that an operator has discarded."""

from __future__ import annotations

from collections.abc import Collection
from functools import partial

from uring.client.named_rings.orders.source import BackupSource
from uring.client.named_rings.orders.source_calls import SourceCalls
from uring.client.named_rings.tasks.claims import WorkerTasks
from uring.core.recipes.rings import REPLACED_MAX, Process


class ReplacedFiles:
    def __init__(self, calls: SourceCalls) -> None:
        self.listed: tuple[tuple[int, str], ...] = ()
        self._calls = calls
        self._changes = 1 if calls.has_source else 0
        self._listed_changes = 0

    @property
    def is_current(self) -> bool:
        return self._listed_changes == self._changes

    def is_announced(self, process: Process) -> bool:
        """Return whether the cluster knows the folders, and none is about to be deleted."""
        return self.is_current and process.replaced == self.listed and not self._discarded(process)

    def _discarded(self, process: Process) -> set[str]:
        return set(process.discarded).intersection(name for _, name in self.listed)

    def note_change(self) -> None:
        self._changes += 1

    def review(self, process: Process, size: int, tasks: WorkerTasks) -> None:
        discarded = self._discarded(process)
        is_due = bool(discarded) or not self.is_current
        tasks.start_if_due("its replaced files", is_due, partial(self._update, discarded, size))

    async def _update(self, discarded: Collection[str], size: int) -> None:
        def update(source: BackupSource) -> list[tuple[int, str]]:
            for name in sorted(discarded):
                source.delete_replaced(name)
            return source.list_replaced()

        changes = self._changes
        found = await self._calls.run(update)
        # The root may have belonged to a larger ring.
        self.listed = tuple(each for each in sorted(found) if each[0] < size)[:REPLACED_MAX]
        self._listed_changes = changes
