"""Records when this node saw leases being granted and locks being released.

The replicated state contains no timestamps, so these times are local to the node, and only for
display.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import count

from attrs import define, field
from msgspec import Struct

from uring.core.keyspace.changes import Change, Event
from uring.core.keyspace.commands import Lease
from uring.core.keyspace.leases import GRANTS
from uring.core.recipes.locks import split_key

LOCKS_MAX = 10_000
"""The maximum number of locks whose releases are remembered.  The oldest is evicted first."""
RELEASES_MAX = 8
"""The releases to remember per lock: the last holder's, and some by waiters that gave up."""

Rank = tuple[int, int]
"""A lease's sort key: (grant sequence number, ID).  The number is 0 if the grant was not seen."""


class Since(Struct, frozen=True):
    """The time of an event.  If ``is_exact`` is False, the event may have happened earlier."""

    at: float
    is_exact: bool


@define
class LeaseTimes:
    """The times of lease and lock events, in seconds on the node's clock."""

    _known_from: float
    """When recording started.  A lease without a recorded grant already existed at this time."""
    _granted: dict[int, Since] = field(factory=dict, init=False)
    _renewed: dict[int, float] = field(factory=dict, init=False)
    """The time of each lease's last renewal, by lease ID."""
    _numbers: dict[int, int] = field(factory=dict, init=False)
    """The sequence number of each lease's grant.  IDs give no order, as clients can choose them."""
    _counter: Iterator[int] = field(factory=lambda: count(1), init=False)
    _released: dict[bytes, list[tuple[Rank, Since]]] = field(factory=dict, init=False)
    """For each lock: the rank and end time of leases that held or awaited it, sorted by rank."""

    def reset(self, now: float) -> None:
        self._known_from = now
        self._granted.clear()
        self._renewed.clear()
        self._numbers.clear()
        self._released.clear()

    def applied(
        self, now: float, is_current: bool, leases: Iterable[Lease], events: Iterable[Event]
    ) -> None:
        """Record the lease changes of one entry.  The times are exact only if ``is_current``."""
        since = Since(now, is_current)
        ended: dict[int, Rank] = {}
        for lease in leases:
            if not lease.alive:
                self._granted.pop(lease.id, None)
                self._renewed.pop(lease.id, None)
                ended[lease.id] = self._numbers.pop(lease.id, 0), lease.id
            elif lease.renewals % GRANTS == 0:
                self._granted[lease.id] = since
                self._numbers[lease.id] = next(self._counter)
            else:
                self._renewed[lease.id] = now
        for event in events if ended else ():
            found = isinstance(event, Change) and not event.new and split_key(event.name[1:])
            if found and found[1] in ended:
                self._release(found[0], ended[found[1]], since)

    def _release(self, lock: bytes, rank: Rank, since: Since) -> None:
        # Drop the earlier releases by higher-ranked leases.  Any lease that was queued behind them
        # was also queued behind this one, so this release supersedes them.
        known = [each for each in self._released.pop(lock, ()) if each[0] < rank]
        self._released[lock] = [*known, (rank, since)][-RELEASES_MAX:]
        if len(self._released) > LOCKS_MAX:
            del self._released[next(iter(self._released))]

    def since(self, lease: int, lock: bytes | None = None) -> Since:
        """Return when ``lease`` was granted or, with ``lock``, when it acquired that lock."""
        granted = self._granted.get(lease, Since(self._known_from, False))
        rank = self._numbers.get(lease, 0), lease
        before = [since for other, since in self._released.get(lock or b"", ()) if other < rank]
        return max([granted, *before], key=lambda since: since.at)

    def renewed(self, lease: int) -> float:
        """Return when ``lease`` was last renewed, or when it was granted if it never was."""
        return self._renewed.get(lease) or self.since(lease).at
