"""Limits the parallel transfers to what the link carries in a few seconds.

On a slow link, more of them would only starve each other, until all of them time out.
"""

from __future__ import annotations

import threading
import time
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager
from copy import copy

from uring.client.named_rings.errors import BucketError

TARGET_SECONDS = 4.0
"""How long a transfer should take.  It is well below the shortest timeout."""
NARROWEST_BYTES = 1 << 16
GROWTH = 4
"""It is limited, because a short burst says little about a link's rate."""


class Stalled(BucketError):
    """A transfer has failed slowly, but may succeed now that the window is narrower."""


class Window:
    """One direction of a link.  Transfers begin in order, and a large one can always run alone."""

    def __init__(self, limit: float) -> None:
        self._limit = limit
        self._running = 0
        self._finished = 0
        """Like the two above, this is in bytes."""
        self._waiting: deque[object] = deque()
        self._outage: BucketError | None = None
        self._changed = threading.Condition()

    @contextmanager
    def transferring(self, size: int) -> Iterator[float]:
        """Wait for room.  Yield the link's recent bytes per second, or 0 if they are unknown."""
        with self._changed:
            self._wait_for_room(size)
            self._running += size
            finished_before = self._finished
            is_narrowest = self._limit <= NARROWEST_BYTES
            rate = 0 if is_narrowest else self._limit / TARGET_SECONDS
        began = time.monotonic()
        try:
            yield rate
        except BucketError as error:
            if not error.is_temporary or time.monotonic() - began < TARGET_SECONDS:
                raise
            with self._changed:
                self._limit = NARROWEST_BYTES
                if is_narrowest:  # or each waiting transfer would add a timeout of its own
                    self._outage = error
                    self._waiting.clear()
                    raise
            raise Stalled(str(error), error.status, error.code, is_temporary=True) from None
        else:
            with self._changed:
                self._finished += size
                self._adapt(self._finished - finished_before, time.monotonic() - began)
        finally:
            with self._changed:
                self._running -= size
                self._changed.notify_all()

    def _wait_for_room(self, size: int) -> None:
        ticket = object()
        self._waiting.append(ticket)
        try:
            while ticket in self._waiting:
                has_room = not self._running or self._running + size <= self._limit
                if has_room and self._waiting[0] is ticket:
                    return
                self._changed.wait()
            assert self._outage is not None
            raise copy(self._outage)
        finally:
            if ticket in self._waiting:
                self._waiting.remove(ticket)
            self._changed.notify_all()

    def _adapt(self, carried: int, seconds: float) -> None:
        """A quick transfer never narrows the window, because it may not have filled the link."""
        limit = carried * TARGET_SECONDS / max(seconds, TARGET_SECONDS / GROWTH)
        self._limit = max(limit, NARROWEST_BYTES if seconds > TARGET_SECONDS else self._limit)
