"""Caches the fence keys that this process wrote, which saves its next relay a cluster read."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from attrs import evolve

from uring.client.transactions import compare
from uring.integrations.sql.outbox_fences import Fence

FENCES_MAX = 1024
CONFIRMATIONS = 8
"""After a stale entry is found, the cache is bypassed until this many reads in a row match it."""


class KnownFences:
    """A cache of the fence keys that this process wrote most recently, which saves reading them.

    A stale entry is safe, because the cluster rejects any transaction that is based on it.  But a
    rejected transaction costs more than a read, so the cache is bypassed while other processes are
    writing to the same fence keys.
    """

    def __init__(self) -> None:
        self._fences: dict[str, Fence] = {}
        self._missing_confirmations = 0

    def remember(self, fence: Fence, revision: int) -> None:
        """Cache ``fence``, which this process has just written at ``revision``."""
        if len(self._fences) >= FENCES_MAX:
            self._fences.clear()
        # Check both the revision and the value, because neither is enough alone.
        # ``Fence.interrupt`` can rewrite the same value, and a cluster restored from a backup can
        # reuse a revision.
        conditions = (compare(fence.key, "revision", revision), *fence.is_unchanged)
        self._fences[fence.key] = evolve(fence, is_unchanged=conditions)

    def recall(self, keys: Collection[str]) -> dict[str, Fence] | None:
        """Return the cached fences for ``keys``, or None if they must be read from the cluster."""
        found = {key: fence for key in keys if (fence := self._fences.get(key)) is not None}
        return found if len(found) == len(keys) and self._missing_confirmations <= 0 else None

    def check(self, current: Iterable[Fence]) -> None:
        """Compare freshly read fences with the cache, to detect writes by other processes."""
        for fence in current:
            if (known := self._fences.pop(fence.key, None)) is None:
                continue
            if all(each in known.is_unchanged for each in fence.is_unchanged):
                self._missing_confirmations -= 1
            else:
                self._missing_confirmations = CONFIRMATIONS
