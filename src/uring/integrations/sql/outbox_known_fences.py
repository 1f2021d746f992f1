"""The fences that this process has written last, so that its next relay need not read them."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from attrs import evolve

from uring.client.transactions import compare
from uring.integrations.sql.outbox_fences import Fence

FENCES_MAX = 1024
CONFIRMATIONS = 8
"""How many fences in a row must be found unchanged before they are relied on again."""


class KnownFences:
    """An outdated fence is safe to use, because the cluster rejects the change.

    That costs more than a read, so nothing is recalled while other processes write the fences too.
    """

    def __init__(self) -> None:
        self._fences: dict[str, Fence] = {}
        self._missing_confirmations = 0

    def remember(self, fence: Fence, revision: int) -> None:
        """Note that ``fence`` was stored at ``revision``."""
        if len(self._fences) >= FENCES_MAX:
            self._fences.clear()
        # An interruption keeps the value, and a restored cluster can repeat a revision.
        conditions = (compare(fence.key, "revision", revision), *fence.is_unchanged)
        self._fences[fence.key] = evolve(fence, is_unchanged=conditions)

    def recall(self, keys: Collection[str]) -> dict[str, Fence] | None:
        """Return these fences, or None if they have to be read."""
        found = {key: fence for key in keys if (fence := self._fences.get(key)) is not None}
        return found if len(found) == len(keys) and self._missing_confirmations <= 0 else None

    def check(self, current: Iterable[Fence]) -> None:
        """Learn from fences that were just read whether other processes write to them."""
        for fence in current:
            if (known := self._fences.pop(fence.key, None)) is None:
                continue
            if all(each in known.is_unchanged for each in fence.is_unchanged):
                self._missing_confirmations -= 1
            else:
                self._missing_confirmations = CONFIRMATIONS
