"""Measures the store for the health report: its size, its read times, and its page cache."""

import math
from collections import deque
from collections.abc import Callable

from attrs import define, field

from uring.core.engine.metrics import RECENT_SECONDS
from uring.raft_node.monitoring.snapshot_progress import snapshot_bytes
from uring.raft_node.store.database import Database
from uring.utils.system.memory import PageCache, page_cache

SAMPLE_SECONDS = 5.0


@define(eq=False)
class StoreFacts:
    _database: Database
    _page_cache: Callable[[], PageCache] = page_cache
    _samples: deque[tuple[int, float]] = field(
        factory=lambda: deque([(0, 0.0)], maxlen=int(RECENT_SECONDS / SAMPLE_SECONDS) + 1),
        init=False,
    )
    """The database's totals during the last minute."""
    _next: float = field(default=-math.inf, init=False)
    _facts: dict[str, float] = field(factory=dict, init=False)

    def get(self, now: float) -> dict[str, float]:
        """Return fields for the health report, which are a few seconds old at most."""
        if now >= self._next:
            self._next = now + SAMPLE_SECONDS
            self._samples.append((self._database.reads, self._database.read_seconds))
            first, last = self._samples[0], self._samples[-1]
            reads = last[0] - first[0]
            cache = self._page_cache()
            self._facts = {
                "snapshot_bytes": snapshot_bytes(self._database),
                "store_reads": reads,
                "store_read_mean_ms": round(1000 * (last[1] - first[1]) / max(1, reads), 3),
                "page_cache_bytes": cache.size,
                "memory_limit": cache.limit,
            }
        return self._facts
