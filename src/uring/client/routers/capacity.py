"""Limits a worker to ``max_keys`` keys, and evicts one when a new key needs its place.

An attacker can fill a worker by starting requests for new keys, and never finishing them.  Such a
key is *stalled*: the application has not accepted it, and all of its calls are waiting for their
clients.  Only stalled and idle keys are evicted.
"""

import math
from collections import deque

from uring.client.routers.endings import LOST_SECONDS
from uring.client.routers.live_key import LiveKey
from uring.client.routers.shared import Shared
from uring.client.routers.stages import Stage

STALLED_SECONDS = 2.0
WAIT_SHARE = 0.9
"""The share of a request's remaining time for which its key may wait for an eviction.  The rest
lets the request fail as "full", instead of timing out."""
SCAN_PAUSE_SECONDS = 20e-6
"""The pause between two searches for keys to evict is this, times the worker's number of keys.
That limits the searches to a few percent of the CPU during a flood of requests."""


class Capacity:
    """Tracks which keys have one of the worker's ``max_keys`` places.

    :param min_idle: How long an accepted key must have been idle before it can be evicted.
    """

    def __init__(self, shared: Shared, min_idle: float) -> None:
        self.keys: dict[LiveKey, None] = {}
        """The keys that count towards ``max_keys``, oldest first."""
        self.has_leaving_keys = False
        """Whether some key was ending at the last check, so another may soon fit in."""
        self._shared = shared
        self._runtime = shared.runtime
        self._min_idle = min_idle
        self._waiting: dict[LiveKey, None] = {}
        self._candidates: deque[tuple[LiveKey, float]] = deque()
        """The keys that can be evicted, in order, each with the time when it became idle."""
        self._scan_at = -math.inf
        self._has_warned = False

    def take(self, live: LiveKey) -> bool:
        """Count the key towards ``max_keys`` if there is room, and return whether it is counted."""
        if not self._is_full:
            self.keys[live] = None
        return live in self.keys

    def remove(self, live: LiveKey) -> None:
        """Stop counting a key towards ``max_keys``, and count the longest waiting one instead."""
        self.keys.pop(live, None)
        first = next(iter(self._waiting), None)
        if first is not None and self.take(first):
            del self._waiting[first]
            first.changed.notify()

    async def can_make_room(self) -> bool:
        return await self._find_candidate() is not None or not self._is_full

    async def make_room(self, live: LiveKey, deadline: float) -> bool:
        """Evict a key to make room for ``live``.  Return whether that worked in time."""
        candidate = await self._find_candidate()
        if self.take(live):
            return True
        seconds = (deadline - self._runtime.seconds()) * WAIT_SHARE
        if candidate is None or seconds <= 0:
            return False
        self._waiting[live] = None
        try:
            self._evict(candidate)
            return await live.changed.until(lambda: live in self.keys, seconds)
        finally:
            self._waiting.pop(live, None)

    @property
    def _is_full(self) -> bool:
        return len(self.keys) >= self._shared.options.max_keys

    def _evict(self, live: LiveKey) -> None:
        if live.uses:
            self._shared.report_full()
        elif self._shared.options.keeps_idle_keys and not self._has_warned:
            self._has_warned = True
            self._runtime.log.warn(
                "{subject} is full, and is ending its longest idle keys, whose state stays behind "
                "in this process; add workers, raise max_keys, or call owned.release()",
                subject=self._shared.subject,
            )
        self.has_leaving_keys = True
        live.close("room")
        live.end(self._runtime.seconds() + LOST_SECONDS)

    # -- choosing a key ----------------------------------------------------------------------------

    async def _find_candidate(self) -> LiveKey | None:
        """Return the next key to evict, or None if no key can be evicted."""
        # Scans are rate-limited, and the callers that wait for one share it.
        scan_at = self._scan_at
        pause = scan_at - self._runtime.seconds()
        if pause > 0:
            if candidate := self._first_candidate():
                return candidate
            await self._runtime.sleep(pause)
        if self._scan_at == scan_at:
            self._scan()
        return self._first_candidate()

    def _scan(self) -> None:
        now = self._runtime.seconds()
        found = sorted((live for live in self.keys if self._may_evict(live, now)), key=self._rank)
        self._candidates = deque((live, live.idle_since) for live in found)
        self.has_leaving_keys = any(live.is_leaving for live in self.keys)
        self._scan_at = now + SCAN_PAUSE_SECONDS * len(self.keys)

    def _first_candidate(self) -> LiveKey | None:
        while self._candidates:
            live, idle_since = self._candidates[0]
            if live.idle_since == idle_since and self._may_evict(live, self._runtime.seconds()):
                return live
            self._candidates.popleft()
        return None

    def _may_evict(self, live: LiveKey, now: float) -> bool:
        if live.is_idle:
            return not live.is_wanted or live.idle_since + self._min_idle <= now
        if live.is_wanted or live.stage is not Stage.LIVE or live.closed_for:
            return False
        waiting_since = max((use.waiting_since for use in live.uses), default=math.inf)
        return waiting_since + STALLED_SECONDS <= now

    def _rank(self, live: LiveKey) -> tuple[float, ...]:
        """Return a sort key that puts the keys in the order in which they are evicted."""
        if self._shared.options.keeps_idle_keys:
            return live.is_idle, live.is_wanted, live.idle_since
        return not live.is_idle, live.idle_since
