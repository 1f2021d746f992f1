"""Expiry of leases: the leader measures their time, and proposes to end those that are over.

A lease never ends early.  A new leader gives each lease its whole time again, a renewal counts from
the moment when it is confirmed or applied here, and the time during which this process was
suspended does not count, because renewals may have been waiting in its sockets.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from heapq import heapify, heappop, heappush

from attrs import define, field
from msgspec import Struct

from uring.core.engine.callbacks import Done
from uring.core.keyspace.commands import Expire, ExpireInTerm, Lease
from uring.core.keyspace.leases import term_of_ends

READ_EACH_TICK = 2_000
"""Leases that a new leader reads per tick, which takes some milliseconds."""
EXPIRE_EACH_TICK = 150
"""Leases that may end per tick, which takes some 10 ms."""
VISITED_EACH_TICK = 5000
"""Entries of the heap that are taken per tick.  All can be void after many leases have ended."""
KEYS_EACH_TICK = 1000
"""No further lease ends in a tick when the others have so many keys.  The budget of a log entry
limits their size."""
REPEAT_SECONDS = 1.0
"""Seconds after which an expiry without effect is proposed again."""


class _Measured(Struct, frozen=True, gc=False):
    lease: Lease
    deadline: float
    is_over: bool
    """Whether its end is proposed or has begun.  Only a renewal in the log can undo a proposal."""


@define(eq=False)
class LeaseExpiry:
    read: Callable[[int, int], list[Lease]]
    """``read(after, count)`` returns the next leases with ids greater than ``after``, ascending."""
    submit: Callable[[Sequence[Expire], Done], None]
    step: float
    """The most seconds that one tick may count for."""
    count_keys: Callable[[int], int] = lambda lease: 0
    has_room: Callable[[], bool] = lambda: True
    """Tells whether the store has written the earlier changes."""
    cluster_version: Callable[[], int] = lambda: 1
    _term: int = field(default=0, init=False)
    """The term in which this node leads, or 0."""
    _now: float = field(default=0.0, init=False)
    """The seconds that this node has led."""
    _known: dict[int, _Measured] = field(factory=dict, init=False)
    _due: list[tuple[float, int]] = field(factory=list, init=False)
    """A heap of (deadline, lease).  Entries with another deadline than in ``_known`` are void."""
    _read_to: int | None = field(default=None, init=False)
    """The last lease that a new leader has read; None after the last one."""
    _paused_until: float = field(default=0.0, init=False)
    """While many keys are being deleted: when to stop waiting for that."""
    _room_until: float = field(default=0.0, init=False)
    """When to stop waiting for the store after that."""

    @property
    def measured(self) -> int:
        """The number of leases that are measured here; 0 on a follower."""
        return len(self._known)

    def seconds_left(self, lease: int) -> float | None:
        """Return the remaining time of a lease, None if it is not measured (yet)."""
        known = self._known.get(lease)
        return None if known is None else max(0.0, known.deadline - self.step - self._now)

    def on_applied(self, leases: Sequence[Lease]) -> None:
        if self._term:
            for lease in leases:
                self._measure(lease)

    def renew(self, lease: int, term: int) -> int:
        """As the leader of ``term``, renew a lease.  Return its length, or 0 if that is refused."""
        known = self._known.get(lease)
        if known is None or known.is_over or term != self._term:
            return 0
        self._measure(known.lease)
        return known.lease.ttl_ms

    def tick(self, term: int, elapsed: float) -> None:
        """Advance the lease clock by ``elapsed`` seconds.  ``term`` is 0 unless this node leads."""
        if term != self._term:
            self._term = term
            self._known.clear()
            self._due.clear()
            self._read_to = 0 if term else None
        if not term:
            return
        self._now += min(elapsed, self.step)
        self._read_more()
        self._expire()

    def _read_more(self) -> None:
        if self._read_to is None:
            return
        found = self.read(self._read_to, READ_EACH_TICK)
        for lease in found:
            if lease.id not in self._known:
                self._measure(lease)
        self._read_to = found[-1].id if len(found) == READ_EACH_TICK else None

    def _measure(self, lease: Lease) -> None:
        if not (lease.alive or lease.is_ending):
            self._known.pop(lease.id, None)
            return
        # ``_now`` is the time of the last tick, and the next one counts what has passed since.
        deadline = self._now + self.step + lease.ttl_ms / 1000
        if lease.is_ending:
            deadline = self._now
        self._put(lease, deadline, is_over=lease.is_ending)
        if len(self._due) > 2 * len(self._known) + 64:  # mostly void entries
            self._due = [(each.deadline, each.lease.id) for each in self._known.values()]
            heapify(self._due)

    def _put(self, lease: Lease, deadline: float, is_over: bool) -> None:
        self._known[lease.id] = _Measured(lease, deadline, is_over)
        heappush(self._due, (deadline, lease.id))

    def _expire(self) -> None:
        if self._now < self._paused_until or (self._now < self._room_until and not self.has_room()):
            return
        expired: list[Expire] = []
        keys = 0
        term = term_of_ends(self._term, self.cluster_version())
        for _ in range(VISITED_EACH_TICK):
            if not self._is_due():
                break
            if len(expired) >= EXPIRE_EACH_TICK or keys >= KEYS_EACH_TICK:
                break
            deadline, lease = heappop(self._due)
            known = self._known.get(lease)
            if known is None or known.deadline != deadline:
                continue
            # The lease is removed when the expiry is applied, and until then proposed again.
            self._put(known.lease, self._now + REPEAT_SECONDS, is_over=True)
            renewals = known.lease.renewals
            expired.append(ExpireInTerm(lease, renewals, term) if term else Expire(lease, renewals))
            keys += self.count_keys(lease)
        if not expired:
            return
        # Expiries that wait in the log would delay the writes of all clients.
        if keys:
            self._paused_until = self._now + REPEAT_SECONDS
        self.submit(expired, partial(self._resume, self._now))

    def _is_due(self) -> bool:
        return bool(self._due) and self._due[0][0] <= self._now

    def _resume(self, began: float, results: object) -> None:
        """Continue after an expiry.  If more leases are due, first rest as long as it took.

        The other half of the time is for clients, and for a follower that catches up.
        """
        self._paused_until = 0.0
        if self._is_due():
            self._paused_until = self._now + min(self._now - began, REPEAT_SECONDS)
            self._room_until = self._now + REPEAT_SECONDS
