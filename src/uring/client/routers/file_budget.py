"""Ends idle keys while file descriptors are short, because their lifespans keep files open.

The descriptors are counted before a lifespan starts, and periodically, but never for a request of
a live key.  Nothing says which key has opened a file, so each is assumed to need the average.
"""

import math
from collections.abc import Callable, Sized
from functools import partial
from operator import attrgetter
from typing import Literal, Protocol

from uring.client.routers.descriptors import PLENTY, Usage
from uring.utils.runtime.base import Cancellable, Condition, Runtime

RESERVE = 1 / 3
"""The share of the descriptor limit that idle keys must leave for connections and new keys."""
HARMLESS = 1 / 4
"""No idle key is ended while less than this share of the limit on descriptors is in use."""
FIRST_ESTIMATE = 3  # as for a SQLite database in WAL mode
"""How many file descriptors a key is assumed to need until that has been measured."""
DECAY = 0.9
"""After a measurement, the estimate of descriptors per key is at least this share of the last."""
MARGIN = 2
"""A key starts only when the free descriptors would suffice for this many average keys."""
OPENING_SECONDS = 0.25
"""For how long after its start a key is expected to open more files, in its first requests."""
REVIEW_SECONDS = 0.25
WAITING_REVIEW_SECONDS = 0.01


class Key(Protocol):
    """The attributes and methods of a ``LiveKey`` that :class:`FileBudget` needs."""

    idle_since: float
    changed: Condition

    @property
    def uses(self) -> Sized: ...

    @property
    def is_starting(self) -> bool: ...

    @property
    def is_idle(self) -> bool: ...

    @property
    def is_leaving(self) -> bool: ...

    def close(self, reason: Literal["room"]) -> None: ...


class FileBudget:
    """Delays the start of keys, and ends idle ones, to keep file descriptors available.

    :param count: Returns the descriptors in use, and their limit.  None turns the budget off.
    """

    def __init__(self, runtime: Runtime, subject: str, count: Callable[[], Usage] | None) -> None:
        self._runtime = runtime
        self._subject = subject
        self._count = count
        self._waiting: dict[Key, None] = {}
        self._keys: dict[Key, None] = {}
        self._opening: dict[Key, float] = {}
        """The new keys that may not have opened their files yet, each with its start time."""
        self._per_key: float = FIRST_ESTIMATE
        self._baseline = math.inf
        """The descriptors that the process uses without any key."""
        self._timer: Cancellable | None = None
        self._has_warned = False

    def add(self, key: Key) -> None:
        """Queue a new key until enough descriptors are free, and then notify ``key.changed``."""
        if self._count is None:
            return
        self._waiting[key] = None
        if len(self._waiting) == 1:  # otherwise, the next review is near, and serves a whole burst
            self._review(self._count)

    def is_waiting(self, key: Key) -> bool:
        return key in self._waiting

    def admit(self, key: Key) -> None:
        """Let a queued key start now, even if descriptors are short."""
        if key in self._waiting:
            del self._waiting[key]
            self._keys[key] = None
            self._opening[key] = self._runtime.seconds()
            key.changed.notify()

    def remove(self, key: Key) -> None:
        self._waiting.pop(key, None)
        self._keys.pop(key, None)
        self._opening.pop(key, None)
        if not (self._waiting or self._keys):
            self._cancel_review()

    def end_all_idle_keys(self) -> None:
        self._end_idle_keys(len(self._keys))

    def _cancel_review(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _review(self, count: Callable[[], Usage]) -> None:
        usage = count()
        self._baseline = min(self._baseline, usage.used)
        self._forget_opened_keys()
        places = len(self._waiting) if usage.free > PLENTY else self._make_room(usage)
        admitted = list(self._waiting)[:places]
        delay = WAITING_REVIEW_SECONDS if len(self._waiting) > places else REVIEW_SECONDS
        self._cancel_review()
        self._timer = self._runtime.call_later(delay, partial(self._review, count))
        for key in admitted:
            self.admit(key)

    def _make_room(self, usage: Usage) -> int:
        """End idle keys to free descriptors, and return how many waiting keys can start now."""
        self._update_estimate(usage)
        room = math.floor((usage.free - usage.limit * RESERVE) / self._per_key)
        excess = len(self._opening) + len(self._waiting) - room
        if excess > 0 and usage.used > usage.limit * HARMLESS:
            self._end_idle_keys(max(0, excess - self._count_closing()))
        places = math.floor(usage.free / (self._per_key * MARGIN)) - len(self._opening)
        if places > 0:
            return places
        can_improve = self._opening or self._count_closing()
        return 0 if can_improve else 1

    def _update_estimate(self, usage: Usage) -> None:
        started = len(self._keys) - sum(key.is_starting for key in self._opening)
        if started:
            # Each new key's request has a connection, which says nothing about the started keys.
            connections = len(self._waiting) + len(self._opening)
            average = (usage.used - self._baseline - connections) / started
            # Keys that are just opening or closing their files lower the average for a moment.
            self._per_key = max(1, average, self._per_key * DECAY)

    def _forget_opened_keys(self) -> None:
        recently = self._runtime.seconds() - OPENING_SECONDS
        self._opening = {
            key: admitted_at
            for key, admitted_at in self._opening.items()
            if key.is_starting or (admitted_at > recently and not key.is_idle)
        }

    def _count_closing(self) -> int:
        return sum(key.is_leaving and not key.uses for key in self._keys)

    def _end_idle_keys(self, count: int) -> None:
        idle = [key for key in self._keys if key.is_idle]
        for key in sorted(idle, key=attrgetter("idle_since"))[:count]:
            self._warn_once()
            key.close("room")

    def _warn_once(self) -> None:
        if not self._has_warned:
            self._has_warned = True
            self._runtime.log.warn(
                "{subject} is ending idle keys early, because the process is near its limit of "
                "open files; raise the limit (ulimit -n, or systemd's LimitNOFILE)",
                subject=self._subject,
            )
