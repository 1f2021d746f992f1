"""Decides when to reclaim the disk space of deleted keys, old values and old changes.

Reclaiming reads the whole state and rewrites much of it, so it runs only if space is scarce and
there may be something to free.  The change history records every deleted or overwritten value, so
its growth shows how much that can be.

LevelDB frees space only when it compacts its tables, so reclaiming forces a compaction.
"""

import math
from collections.abc import Iterator
from functools import partial

from attrs import define, field

from uring.core.keyspace.history import floor, present
from uring.raft_node.context import Context
from uring.raft_node.maintenance.log_compaction import Compaction
from uring.raft_node.store.disk_thread import Job
from uring.utils.backoff import backoff_delay

QUOTA_SHARE = 0.7
"""Space is reclaimed from this share of the quota, before the doctor and the alert warn."""
RESERVE_GROWTH_DIVISOR = 10
"""On a nearly full disk, a pass is worthwhile after changes of a tenth of the disk reserve."""
QUOTA_GROWTH_DIVISOR = 20
"""Near the quota, it is worthwhile after changes of a twentieth of the quota."""
EXCEEDED_GROWTH_DIVISOR = 50
"""Above the quota, writes are refused, so a smaller gain is worth a pass."""
REST_FACTOR = 9
"""While a node still accepts data, it rests this many times as long as the last pass took.  So
does any node before a retry."""
RETRY_SECONDS = 60.0
"""The delay until a pass is retried although little has changed.  It doubles with each retry.

A pass cannot free the values that a reader, such as a backup, is still using.
"""


@define(eq=False)
class Reclamation:
    context: Context
    _compaction: Compaction
    _is_running: bool = field(default=False, init=False)
    _floor: int = field(default=0, init=False)
    """The change history's compacted revision when the last pass started."""
    _history_bytes: float = field(default=-math.inf, init=False)
    """The total size of all changes when the last pass started."""
    _finished_at: float = field(default=-math.inf, init=False)
    _rest_seconds: float = field(default=0.0, init=False)
    _retries: int = field(default=0, init=False)

    def for_reserve(self) -> None:
        """Reclaim space on a nearly full disk, where the change history counts too."""
        if self._can_start():
            is_compacted = floor(self.context.directory.state) != self._floor
            reserve = self.context.disk_reserve()
            has_grown = self._growth() >= reserve // RESERVE_GROWTH_DIVISOR
            self._start_if_useful(is_compacted or has_grown)

    def for_quota(self, data_bytes: int, is_exceeded: bool) -> None:
        """Reclaim space if the keys and values are near the quota or above it."""
        quota = self.context.settings.quota
        if data_bytes < QUOTA_SHARE * quota or not self._can_start():
            return
        if is_exceeded:
            self._start_if_useful(self._growth() >= quota // EXCEEDED_GROWTH_DIVISOR)
        elif self._idle_seconds() >= self._rest_seconds:
            self._start_if_useful(self._growth() >= quota // QUOTA_GROWTH_DIVISOR)

    def _can_start(self) -> bool:
        return not (self._is_running or self.context.installing)

    def _growth(self) -> float:
        return present(self.context.directory.state)[1] - self._history_bytes

    def _idle_seconds(self) -> float:
        return self.context.clock.seconds() - self._finished_at

    def _start_if_useful(self, has_changed: bool) -> None:
        if self._compaction.is_flushing:
            return
        delay = max(backoff_delay(self._retries, RETRY_SECONDS, math.inf), self._rest_seconds)
        if not has_changed and self._idle_seconds() < delay:
            return
        state = self.context.directory.state
        self._retries = 0 if has_changed else self._retries + 1
        self._floor = floor(state)
        self._history_bytes = present(state)[1]
        self._is_running = True
        self._compaction.flush(partial(self._merge, state.merge(), self.context.clock.seconds()))

    def _merge(self, jobs: Iterator[Job], started_at: float) -> None:
        """Run the jobs one at a time, so that a flush can run between them."""
        context = self.context
        job = None if context.installing else next(jobs, None)
        if job is None:
            self._finish(started_at)
            return
        context.runner.run_in_thread(
            context.background,
            job,
            "the space of deleted keys could not be released",
            partial(self._merge, jobs, started_at),
        )

    def _finish(self, started_at: float) -> None:
        self._is_running = False
        self._finished_at = self.context.clock.seconds()
        self._rest_seconds = REST_FACTOR * (self._finished_at - started_at)
