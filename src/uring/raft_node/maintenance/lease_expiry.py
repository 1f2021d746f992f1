"""Lease expiry: the leader tracks each lease's deadline, and proposes to expire overdue leases.

Three rules ensure that a lease never expires early.  A new leader gives each lease its full TTL
again.  A renewed TTL starts only when the leader confirms or applies the renewal.  Time during
which the leader's process was suspended does not count, because renewals may have been waiting in
its sockets.

Each second, the leader expires at most 3000 leases or 20,000 leased keys, and spends at most half a
second doing so.  If a lease has more keys than a transaction may delete, the leader deletes them in
chunks of 4 MiB.
"""

from collections.abc import Callable, Sequence
from functools import partial
from heapq import heapify, heappop, heappush

from attrs import define, field
from msgspec import Struct

from uring.core.engine.callbacks import Done
from uring.core.keyspace.commands import Expire, ExpireInTerm, Lease
from uring.core.keyspace.leases import term_of_ends

READ_EACH_TICK = 2_000
"""The number of leases that a new leader loads per tick, which takes a few milliseconds."""
EXPIRE_EACH_TICK = 150
"""The maximum number of leases to expire per tick, which takes about 10 ms."""
VISITED_EACH_TICK = 5000
"""The maximum number of entries to pop from the deadline heap per tick.

This bounds the time spent on skipping stale entries, which pile up when many leases are revoked.
"""
KEYS_EACH_TICK = 1000
"""Each tick expires no further leases once those that it has expired own this many keys."""
REPEAT_SECONDS = 1.0
"""How long to wait for a proposed expiry to be applied before proposing it again, in seconds."""


class _Measured(Struct, frozen=True, gc=False):
    lease: Lease
    deadline: float
    is_over: bool
    """Whether the lease's expiry has been proposed or its keys are being deleted.

    If True, the leader no longer renews the lease directly.  A renewal must go through the Raft
    log.
    """


@define(eq=False)
class LeaseExpiry:
    read: Callable[[int, int], list[Lease]]
    """``read(after, count)`` returns up to ``count`` leases with IDs above ``after``, ascending."""
    submit: Callable[[Sequence[Expire], Done], None]
    step: float
    """The maximum number of seconds by which one tick advances the lease clock, ``_now``.

    This limit keeps leases from expiring because the process was suspended.
    """
    count_keys: Callable[[int], int] = lambda lease: 0
    has_room: Callable[[], bool] = lambda: True
    """Returns whether the store has kept up with writing earlier changes."""
    cluster_version: Callable[[], int] = lambda: 1
    _term: int = field(default=0, init=False)
    """The term in which this node is the leader, or 0 if it is not the leader."""
    _now: float = field(default=0.0, init=False)
    """The lease clock: the number of seconds that this node has spent as the leader."""
    _known: dict[int, _Measured] = field(factory=dict, init=False)
    _due: list[tuple[float, int]] = field(factory=list, init=False)
    """A heap of (deadline, lease ID).  An entry is stale if ``_known`` has a different deadline."""
    _read_to: int | None = field(default=None, init=False)
    """A new leader loads the leases over several ticks.  This is the last lease ID that it has
    loaded, or None once it has loaded them all."""
    _paused_until: float = field(default=0.0, init=False)
    """No leases are expired before this time, so that earlier expiries can delete their keys."""
    _room_until: float = field(default=0.0, init=False)
    """Until this time, further expiries wait whenever the store is behind with its disk writes."""

    @property
    def measured(self) -> int:
        """The number of leases whose deadlines this node tracks.  It is 0 on a follower."""
        return len(self._known)

    def seconds_left(self, lease: int) -> float | None:
        """Return a lease's remaining seconds, or None if this node is not tracking it (yet)."""
        known = self._known.get(lease)
        return None if known is None else max(0.0, known.deadline - self.step - self._now)

    def on_applied(self, leases: Sequence[Lease]) -> None:
        if self._term:
            for lease in leases:
                self._measure(lease)

    def renew(self, lease: int, term: int) -> int:
        """Renew a lease as the leader of ``term``.  Return its TTL in ms, or 0 if it is refused."""
        known = self._known.get(lease)
        if known is None or known.is_over or term != self._term:
            return 0
        self._measure(known.lease)
        return known.lease.ttl_ms

    def tick(self, term: int, elapsed: float) -> None:
        """Advance the lease clock by ``elapsed`` seconds.  ``term`` is 0 on a non-leader."""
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
        # The lease clock ``_now`` only advances on ticks, so it can be up to ``step`` seconds
        # behind.  Add ``step`` to the deadline, or the lease could expire that much too early.
        deadline = self._now + self.step + lease.ttl_ms / 1000
        if lease.is_ending:
            deadline = self._now
        self._put(lease, deadline, is_over=lease.is_ending)
        # Rebuild the heap when most of its entries are stale.
        if len(self._due) > 2 * len(self._known) + 64:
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
            # Give the lease a new deadline, so that the expiry is retried if its proposal is lost.
            self._put(known.lease, self._now + REPEAT_SECONDS, is_over=True)
            renewals = known.lease.renewals
            expired.append(ExpireInTerm(lease, renewals, term) if term else Expire(lease, renewals))
            keys += self.count_keys(lease)
        if not expired:
            return
        # Pause further expiries until these leases' keys are deleted.  Otherwise expiries would
        # pile up in the log and delay all clients' writes.
        if keys:
            self._paused_until = self._now + REPEAT_SECONDS
        self.submit(expired, partial(self._resume, self._now))

    def _is_due(self) -> bool:
        return bool(self._due) and self._due[0][0] <= self._now

    def _resume(self, began: float, results: object) -> None:
        """Resume expiring leases after a batch of expiries has completed.

        If more leases are overdue, first pause for as long as the batch took.  The pause leaves
        half of the time for clients, and for any follower that is catching up.
        """
        self._paused_until = 0.0
        if self._is_due():
            self._paused_until = self._now + min(self._now - began, REPEAT_SECONDS)
            self._room_until = self._now + REPEAT_SECONDS
