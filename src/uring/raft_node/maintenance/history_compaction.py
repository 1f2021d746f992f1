"""Compaction of the change history, which the leader proposes.

A change is dropped once it is older than ``history_seconds``, except that a fixed amount of the
newest changes is always kept.  A change is dropped earlier if the history exceeds a configured
limit, or the size cap that protects the disk.  The "floor" is the revision up to which the history
has been compacted.
"""

import math
from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from sys import maxsize
from typing import Any

from attrs import define, field, frozen
from twisted.python.failure import Failure

from uring.core.engine.callbacks import Done
from uring.core.keyspace import history
from uring.core.keyspace.commands import Compact
from uring.core.keyspace.state import Readable
from uring.raft_node.context import Context
from uring.raft_node.requests.queries import QueryRunner
from uring.raft_node.settings import HISTORY_CAP_BYTES

NEWEST_REVISIONS, NEWEST_BYTES = 100_000, 64 << 20
"""By default, this many revisions or bytes of the newest changes are kept regardless of age."""
DISK_SHARE = 0.5
"""The fraction of free disk space that the change history may use.

The free space is measured above the reserve, on the member with the fullest disk.  The rest is
headroom, because compaction frees space only after a delay, and because snapshots need space too.
"""
DISK_CHECK_SECONDS = 1.0
SAMPLES = 60
"""How many times per ``history_seconds`` the current revision is sampled."""
WARNING_SECONDS = 600.0


@define
class RevisionTimes:
    """Estimates the age of revisions, by periodically recording the current revision.

    Sampling is needed because the replicated state contains no timestamps.  All revisions that
    exist when the node starts are treated as new.
    """

    age: float
    old: int = field(default=0, init=False)
    """The newest revision that is at least ``age`` seconds old, as far as this node knows."""
    _samples: deque[tuple[float, int]] = field(factory=deque, init=False)

    def note(self, now: float, revision: int) -> None:
        samples = self._samples
        if not samples or now - samples[-1][0] >= self.age / SAMPLES:
            samples.append((now, revision))
        while samples and now - samples[0][0] >= self.age:
            self.old = samples.popleft()[1]


@frozen
class Retention:
    """The limits that currently decide how much of the change history is kept."""

    newest: tuple[int, int]
    """The (revisions, bytes) of recent history that are kept regardless of their age."""
    limits: tuple[int, int]
    """The maximum (revisions, bytes) of history to keep."""
    old: int
    """The newest revision that is old enough to drop.

    Later revisions are dropped only if the history exceeds ``limits``.
    """

    def is_exceeded(self, floor: int, revisions: int, size: int) -> bool:
        most_revisions, most_bytes = self.newest if self.old > floor else self.limits
        return revisions > most_revisions or size > most_bytes

    def next_floor(self, state: Readable) -> tuple[int, int]:
        """Return the revision to compact to, and the size of the records before it."""
        by_age = min(self.old, history.excess(state, *self.newest))
        floor = max(by_age, history.excess(state, *self.limits))
        return floor, history.size_before(state, floor)


@define(eq=False)
class HistoryCompaction:
    context: Context
    queries: QueryRunner
    submit: Callable[[Sequence[Compact], Done], None]
    spare_bytes: Callable[[], float]
    """Returns the free bytes above the reserve on the member with the least space."""
    _times: RevisionTimes = field(init=False)
    _is_busy: bool = field(default=False, init=False)
    _before: tuple[int, int] = field(default=(0, 0), init=False)
    """The last computed compaction point, as (revision, bytes of history before it)."""
    _disk_cap: int = field(default=maxsize, init=False)
    _disk_checked: float = field(default=-math.inf, init=False)
    _warned: float = field(default=-math.inf, init=False)

    def __attrs_post_init__(self) -> None:
        self._times = RevisionTimes(self.context.settings.history_seconds)

    def tick(self, is_leading: bool) -> None:
        """Sample the current revision.  On the leader, also propose a compaction if one is due."""
        context = self.context
        state = self.context.directory.state
        if context.installing:
            return
        now = context.clock.seconds()
        (revision, size) = history.present(state)
        self._times.note(now, revision)
        if self._is_busy or not is_leading:
            return
        floor = history.floor(state)
        retention = self._retention(now)
        if floor == self._before[0]:
            size -= self._before[1]
        if retention.is_exceeded(floor, revision - floor, size):
            propose = partial(self._propose, floor, retention)
            guard = context.runner.guard
            # Behind clients' queries, the history could outgrow its cap and fill the disk.
            self._is_busy = self.queries.read(
                retention.next_floor,
                lambda result: guard(partial(propose, result)),
                context.background,
            )

    def _retention(self, now: float) -> Retention:
        settings = self.context.settings
        if now - self._disk_checked >= DISK_CHECK_SECONDS:
            share = min(maxsize, DISK_SHARE * self.spare_bytes())
            self._disk_cap = max(NEWEST_BYTES, int(share))
            self._disk_checked = now
        revisions = settings.history_entries
        size = settings.history_bytes
        cap = min(size or HISTORY_CAP_BYTES, self._disk_cap)
        return Retention(
            newest=(revisions or NEWEST_REVISIONS, min(size or NEWEST_BYTES, cap)),
            limits=(revisions or maxsize, cap),
            old=0 if settings.client_compacts else self._times.old,
        )

    def _propose(self, floor: int, retention: Retention, result: Any) -> None:
        # ``result`` is a Failure if a snapshot replaced the state during the read, or if the disk
        # failed.
        if isinstance(result, Failure):
            self._is_busy = False
            return
        self._before = result
        if result[0] <= floor:
            self._is_busy = False
            return
        if result[0] > retention.old:
            self._warn_of_cap(retention.limits[1], result[1])
        self.submit([Compact(result[0])], self._proposed)

    def _warn_of_cap(self, cap: int, dropped: int) -> None:
        """Warn that the size cap drops recent revisions, unless the operator set the cap."""
        context = self.context
        now = self.context.clock.seconds()
        if context.installing or cap == context.settings.history_bytes:
            return
        kept = history.present(context.directory.state)[1] - dropped
        is_by_revisions = context.settings.history_entries and kept < cap // 2
        if is_by_revisions or now - self._warned < WARNING_SECONDS:
            return
        self._warned = now
        context.log.warn(
            "the history has reached its cap of {mib} MiB, so recent revisions are compacted, "
            "and clients that need them must read all keys again; {advice}",
            mib=cap >> 20,
            advice="free space on the disks of all members"
            if cap == self._disk_cap
            else "--history-bytes sets another cap",
        )

    def _proposed(self, results: Sequence[Any]) -> None:
        self._is_busy = False  # If the proposal has failed, the next tick retries it.
