"""Returns memory to the operating system after high load or when garbage accumulates.

Memory isn't returned automatically, for two reasons.  First, malloc only shrinks the heap from the
top, so it keeps freed blocks that lie below a block in use.  Second, every closed connection leaves
a reference cycle.  Only the garbage collector frees cycles, and it is configured to run rarely
(``uring.server.process.GC_THRESHOLDS``).
"""

import ctypes
import gc
import math
import time
from collections.abc import Callable
from typing import Any

from attrs import define, field

CHECK_SECONDS = 5.0
"""The interval between checks of CPU usage."""
BUSY_SHARE = 0.25
"""The minimum CPU usage that counts as high load, as a fraction of one core."""
IDLE_RATIO = 0.5
"""A period of high load ends when CPU usage drops below this fraction of its peak."""
RELEASES = 24
"""How many times memory is released after a period of high load, at most once per check.  This
takes two minutes, so that the memory of connections that time out meanwhile is released too."""
CACHE_SECONDS = 60.0
"""How long caches are kept after high load, because another burst often follows soon."""
GROWTH = 1.03
"""Memory is released not only after high load, but also whenever the number of allocated blocks
grows by this factor.  Otherwise, a million garbage objects could accumulate under constant load."""
COST_SHARE = 0.001
"""The maximum fraction of time spent releasing memory.  For example, a release that takes 0.1 s
delays the next one by 100 s."""

_MALLOC_OPTIONS = {
    -8: 1,  # M_ARENA_MAX: all threads share one arena
    -3: 2 << 20,  # M_MMAP_THRESHOLD: larger blocks go back to the OS when freed
    -1: 4 << 20,  # M_TRIM_THRESHOLD: trim the heap when this much is free at its top
}
"""Settings for glibc's mallopt(), keyed by the constants in ``malloc.h``.  Other C libraries ignore
these settings.  Don't lower the two thresholds: malloc would then request new pages from the kernel
every time a large batch is copied."""


@define
class MemoryReleaser:
    """Calls ``release`` repeatedly after high load, and whenever allocations have grown.

    All times are in seconds.
    """

    _clock: Any
    _release: Callable[[], None]
    _used: Callable[[], float] = time.process_time
    """Returns the CPU time that this process has used."""
    _cost: Callable[[], float] = time.perf_counter
    """The clock that measures how long a release takes."""
    _drop_caches: Callable[[], None] = field(default=lambda: None, kw_only=True)
    """Clears the caches.  It is first called CACHE_SECONDS after high load ends, and then before
    each of the remaining memory releases."""
    _allocated: Callable[[], int] = field(default=lambda: 0, kw_only=True)
    """Returns the number of memory blocks that Python has allocated."""
    _fewest: float = field(default=math.inf, init=False)
    """The lowest result of ``_allocated`` since the last release."""
    _drop_at: float = field(default=math.inf, init=False)
    _peak: float = field(default=0.0, init=False)
    _left: int = field(default=0, init=False)
    _not_before: float = field(default=0.0, init=False)
    _last: tuple[float, float] = field(init=False)
    """The clock time and the CPU time at the previous check."""

    def __attrs_post_init__(self) -> None:
        self._last = (self._clock.seconds(), self._used())

    def check(self) -> None:
        """Release memory after high load or allocation growth.  Call this every CHECK_SECONDS."""
        (before, used_before), self._last = self._last, (self._clock.seconds(), self._used())
        now, used = self._last
        share = (used - used_before) / max(now - before, CHECK_SECONDS)
        if share >= max(BUSY_SHARE, IDLE_RATIO * self._peak):
            self._peak = max(self._peak, share)
            self._left = RELEASES
            self._drop_at = now + CACHE_SECONDS
        elif now >= self._drop_at:
            self._drop_caches()
            # Some of the caches' memory is freed asynchronously, by another thread.  Wait until the
            # next check before releasing memory to the OS.
            self._drop_at = math.inf
            self._not_before = now
            return
        elif self._left and now >= self._not_before:
            # ``_drop_at`` is infinite once the caches have been dropped.  From then on, drop them
            # again with each release, because the remaining clients refill them.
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
    """Configure malloc to keep little free memory.  Call this before starting threads.

    With the default settings, each thread gets its own arena, and malloc keeps more free memory
    after it has served large allocations.
    """
    for option, value in _MALLOC_OPTIONS.items():
        _mallopt(option, value)


def freeze() -> None:
    """Exclude all existing objects (modules, classes, routes) from garbage collection.

    These long-lived objects would otherwise add 0.1 s to every full collection.
    """
    gc.collect()
    gc.freeze()


def release() -> None:
    """Collect garbage and return free memory to the OS.  Takes a few milliseconds per 100 MB."""
    gc.collect()
    _trim(0)


def _c_function(name: str) -> Callable[..., object]:
    try:
        return getattr(ctypes.CDLL(None), name)  # type: ignore[no-any-return]
    except AttributeError, OSError, TypeError:  # not glibc
        return lambda *arguments: None


_trim = _c_function("malloc_trim")
_mallopt = _c_function("mallopt")
