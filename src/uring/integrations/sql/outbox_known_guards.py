"""Caches the guard keys that this process wrote, which saves its next relay a cluster read."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from attrs import evolve

from uring.client import compare
from uring.integrations.sql.outbox_guards import Guard

GUARDS_MAX = 1024
CONFIRMATIONS = 8
"""After a stale entry is found, the cache is bypassed until this many reads in a row match it."""


class KnownGuards:
    """A cache of the guard keys that this process wrote most recently, which saves reading them.

    A stale entry is safe, because the cluster rejects any transaction that is based on it.  But a
    rejected transaction costs more than a read, so the cache is bypassed while other processes are
    writing to the same guard keys.
    """

    def __init__(self) -> None:
        self._guards: dict[str, Guard] = {}
        self._missing_confirmations = 0

    def remember(self, guard: Guard, revision: int) -> None:
        """Cache ``guard``, which this process has just written at ``revision``."""
        if len(self._guards) >= GUARDS_MAX:
            self._guards.clear()
        # Check both the revision and the value, because neither is enough alone.
        # ``Guard.interrupt`` can rewrite the same value, and a cluster restored from a backup can
        # reuse a revision.
        conditions = (compare(guard.key, "revision", revision), *guard.is_unchanged)
        self._guards[guard.key] = evolve(guard, is_unchanged=conditions)

    def recall(self, keys: Collection[str]) -> dict[str, Guard] | None:
        """Return the cached guards for ``keys``, or None if they must be read from the cluster."""
        found = {key: guard for key in keys if (guard := self._guards.get(key)) is not None}
        return found if len(found) == len(keys) and self._missing_confirmations <= 0 else None

    def check(self, current: Iterable[Guard]) -> None:
        """Compare freshly read guards with the cache, to detect writes by other processes."""
        for guard in current:
            if (known := self._guards.pop(guard.key, None)) is None:
                continue
            if all(each in known.is_unchanged for each in guard.is_unchanged):
                self._missing_confirmations -= 1
            else:
                self._missing_confirmations = CONFIRMATIONS
