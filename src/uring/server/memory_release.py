"""Returning memory to the operating system after a load, and when garbage has accumulated.

malloc keeps freed memory that lies below memory in use.  Reference cycles wait for the garbage
collector, which runs rarely (``uring.server.process.GC_THRESHOLDS``).  Each closed connection
leaves such a cycle.
"""

from __future__ import annotations

import ctypes
import gc
import math
import time
from collections.abc import Callable
from typing import Any

from attrs import define, field

CHECK_SECONDS = 5.0
"""Interval between two checks of the processor usage."""
BUSY_SHARE = 0.25
"""The share of one processor from which the process is under load."""
IDLE_RATIO = 0.5
"""A load is over when the usage is below this part of its peak."""
RELEASES = 24
"""Releases after a load, one for each check.  Idle connections end within these two minutes."""
CACHE_SECONDS = 60.0
"""The time for which caches are kept after a load, because the next load often follows soon."""
GROWTH = 1.03
"""Memory is also released when Python's allocations have grown by this factor.  A load may never
end, and the garbage collector would let a million objects accumulate."""
COST_SHARE = 0.001
"""The share of the time for releases: after one that took 0.1 s, there is none for 100 s."""

_MALLOC_OPTIONS = {
    -8: 1,  # M_ARENA_MAX: one region for all threads
    -3: 2 << 20,  # M_MMAP_THRESHOLD: larger blocks are returned as soon as they are free
    -1: 4 << 20,  # M_TRIM_THRESHOLD: the free end of the heap is returned from this size on
}
"""Options of glibc, from its ``malloc.h``.  Other C libraries ignore them.  With lower thresholds,
each copy of a large batch would need new pages from the kernel."""


@define
class MemoryReleaser:
    """Calls ``release`` several times after a load, and after growth.  All times are in seconds."""

    _clock: Any
    _release: Callable[[], None]
    _used: Callable[[], float] = time.process_time
    """Returns the processor time of this process."""
    _cost: Callable[[], float] = time.perf_counter
    """Measures the duration of a release."""
    _drop_caches: Callable[[], None] = field(default=lambda: None, kw_only=True)
    """Is called CACHE_SECONDS after a load, and before each later release."""
    _allocated: Callable[[], int] = field(default=lambda: 0, kw_only=True)
    """Returns the number of Python's allocations."""
    _fewest: float = field(default=math.inf, init=False)
    """The lowest such number since the last release."""
    _drop_at: float = field(default=math.inf, init=False)
    _peak: float = field(default=0.0, init=False)
    _left: int = field(default=0, init=False)
    _not_before: float = field(default=0.0, init=False)
    _last: tuple[float, float] = field(init=False)
    """The time and the processor time at the last check."""

    def __attrs_post_init__(self) -> None:
        self._last = (self._clock.seconds(), self._used())

    def check(self) -> None:
        """Release memory if a load is over, or after growth.  To be called every CHECK_SECONDS."""
        (before, used_before), self._last = self._last, (self._clock.seconds(), self._used())
        now, used = self._last
        share = (used - used_before) / max(now - before, CHECK_SECONDS)
        if share >= max(BUSY_SHARE, IDLE_RATIO * self._peak):
            self._peak = max(self._peak, share)
            self._left = RELEASES
            self._drop_at = now + CACHE_SECONDS
        elif now >= self._drop_at:
            self._drop_caches()
            # Another thread frees some of this memory, so release it at the next check.
            self._drop_at = math.inf
            self._not_before = now
            return
        elif self._left and now >= self._not_before:
            # After the first drop, the remaining clients have filled the caches again.
            self._release_now(now, with_caches=self._drop_at == math.inf)
            self._left -= 1
            self._peak = self._peak if self._left else 0.0
        allocated = self._allocated()
        self._fewest = min(self._fewest, allocated)
        if allocated > GROWTH * self._fewest and now >= self._not_before:
            self._release_now(now, with_caches=False)

    def _release_now(self, now: float, with_caches: bool) -> None:
        began = self._cost()
        if with_caches:
            self._drop_caches()
        self._release()
        self._not_before = now + (self._cost() - began) / COST_SHARE
        self._fewest = self._allocated()


def configure_malloc() -> None:
    """Let malloc keep little free memory.  To be called before other threads start.

    By default, each thread has a region of its own, and malloc keeps more free memory after
    requests for larger blocks.
    """
    for option, value in _MALLOC_OPTIONS.items():
        _mallopt(option, value)


def freeze() -> None:
    """Exclude all present objects from garbage collection: modules, classes, routes.

    A complete collection then takes time only for newer objects, instead of 0.1 s.
    """
    gc.collect()
    gc.freeze()


def release() -> None:
    """Collect reference cycles, and return free memory to the system: some ms for 100 MB."""
    gc.collect()
    _trim(0)


def _c_function(name: str) -> Callable[..., object]:
    try:
        return getattr(ctypes.CDLL(None), name)  # type: ignore[no-any-return]
    except (AttributeError, OSError, TypeError):  # not glibc
        return lambda *arguments: None


_trim = _c_function("malloc_trim")
_mallopt = _c_function("mallopt")
