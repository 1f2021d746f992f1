"""Distinguishes due timers that are held back by a limit from those that lack a worker."""

from collections import Counter
from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Any, Self

from attrs import frozen

from uring.core.recipes.errors import InvalidValue
from uring.core.recipes.jobs.timers import TimerKeys, WorkerInfo
from uring.core.recipes.stored_json import Stored

BACKLOGS_SHOWN = 5
EXCEPTIONS_MAX = 100


class Capacity(Stored, frozen=True):
    """The value of a worker's ``full`` key, which says why it does not start due timers.

    A worker has no such key if it has room for a job, and all its rate limits are usable.

    Nodes do not know which limit a concurrency key has, so the worker lists either the keys that
    wait for a limit, or those that do not.  If both groups are larger than EXCEPTIONS_MAX, some
    late timers count as limited.
    """

    is_full: bool = True
    is_limited: bool = False
    """Whether due timers wait for a limit, apart from the ``exceptions``."""
    exceptions: tuple[str | None, ...] = ()
    """The concurrency keys for which the opposite holds.  None stands for timers without a key."""

    @classmethod
    def limiting(cls, keys: Iterable[str | None], is_full: bool) -> Self:
        return cls(is_full, False, _listed(keys))

    @classmethod
    def limiting_all_but(cls, keys: Iterable[str | None], is_full: bool) -> Self:
        return cls(is_full, True, _listed(keys))

    @classmethod
    def read(cls, value: str | bytes) -> Capacity:
        return (cls.decode(value) if value else None) or FULL

    def as_value(self) -> str:
        return "" if self == FULL else self.encode()

    def holds_back(self, concurrency_key: str | None) -> bool:
        return self.is_limited != (concurrency_key in self.exceptions)


FULL = Capacity()
"""A full worker that knows of no exhausted limit.  It is stored as an empty value."""


def _listed(keys: Iterable[str | None]) -> tuple[str | None, ...]:
    """Return the first few ``keys`` in a fixed order, so that equal sets cause no write."""
    return tuple(sorted(list(dict.fromkeys(keys))[:EXCEPTIONS_MAX], key=lambda key: key or ""))


@frozen
class PublishedLimits:
    """The limits that a timer set's workers have published, and the concurrency slots in use.

    These facts show why a due timer has not started.  If a worker has spare capacity and still does
    not start the timer, one of that worker's limits must be holding it back.  Free concurrency
    slots alone prove nothing, because even a busy concurrency key has a free slot for a moment
    after each run.  A worker that is full, or cannot use a limit, publishes its :class:`Capacity`.
    """

    limits_unkeyed: bool
    limits_all_keys: bool
    running: Mapping[str, int]
    """The number of slots in use, by concurrency key."""
    saturated: frozenset[str]
    """The concurrency keys that have no free slot, or whose rate limit is known to be exhausted."""
    unlimited: frozenset[str] = frozenset()
    """The concurrency keys to which ``limits_all_keys`` does not apply."""
    is_paused: bool = False
    """Whether the set is paused, which holds back all timers like a limit of zero."""

    @classmethod
    def of(
        cls,
        keys: TimerKeys,
        workers: Mapping[str, WorkerInfo | None],
        full: Mapping[str, str | bytes],
        slots: Iterable[str],
        is_paused: bool = False,
    ) -> Self:
        """Build the limits from the timer set's ``worker``, ``full`` and slot keys."""
        busy = {keys.worker + key.removeprefix(keys.full) for key in full}
        free = [info for key, info in workers.items() if info and key not in busy]
        limits = [info.per_key for info in workers.values() if info]
        per_key = max(filter(None, limits)) if limits and all(limits) else None
        taken = []
        for key in slots:
            with suppress(InvalidValue):  # skip keys that are not valid slot keys
                taken.append(keys.keyed.parse_slot(key))
        usable = Counter(key for key, number in taken if per_key and number < per_key)
        has_rate_limit = any(info.has_rate_limit for info in free)
        has_per_key = per_key is not None and any(info.per_key == per_key for info in free)
        published = [Capacity.read(value) for value in full.values()]
        limits_every_key = is_paused or has_rate_limit or has_per_key
        exceptions = {key for each in published for key in each.exceptions if key is not None}
        limited = {key for key in exceptions if any(each.holds_back(key) for each in published)}
        limited.update(key for key, count in usable.items() if count == per_key)
        limits_unkeyed = any(each.holds_back(None) for each in published)
        return cls(
            limits_unkeyed=is_paused or has_rate_limit or limits_unkeyed,
            limits_all_keys=limits_every_key or any(each.is_limited for each in published),
            running=Counter(key for key, _ in taken),
            saturated=frozenset(limited),
            unlimited=frozenset(() if limits_every_key else exceptions - limited),
            is_paused=is_paused,
        )

    def hold_back(self, concurrency_key: str | None) -> bool:
        """Return whether a limit or a pause holds back due timers with this concurrency key."""
        if concurrency_key is None:
            return self.limits_unkeyed
        if self.limits_all_keys:
            return concurrency_key not in self.unlimited
        return concurrency_key in self.saturated

    def largest(self, backlogs: Mapping[str, int]) -> list[dict[str, Any]]:
        """Describe the concurrency keys with the largest backlogs.

        ``backlogs`` maps each concurrency key to its number of due timers.
        """
        keys = sorted(filter(backlogs.get, backlogs), key=lambda key: (-backlogs[key], key))
        return [
            {
                "key": key,
                "due": backlogs[key],
                "running": self.running.get(key, 0),
                "limited": self.hold_back(key) and not self.is_paused,
            }
            for key in keys[:BACKLOGS_SHOWN]
        ]
