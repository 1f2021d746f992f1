"""The times when leases were granted and locks were released, as this node saw them.

The replicated state has no times.  These are only shown to people.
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
"""The number of locks with known releases.  The oldest release is dropped first."""
RELEASES_MAX = 8
"""Known releases per lock: that of its last holder, and those of some that stopped waiting."""

Rank = tuple[int, int]
"""The order of leases: the number of the grant, 0 if this node has not seen it, and the ID."""


class Since(Struct, frozen=True):
    """The time of an event; if not ``is_exact``, it may have been earlier."""

    at: float
    is_exact: bool


@define
class LeaseTimes:
    """Times of leases and locks, in seconds of the node's clock."""

    _known_from: float
    """Leases without a known time existed at this time."""
    _granted: dict[int, Since] = field(factory=dict, init=False)
    _renewed: dict[int, float] = field(factory=dict, init=False)
    """The times of the last renewals."""
    _numbers: dict[int, int] = field(factory=dict, init=False)
    """The numbers of the grants.  IDs have no order, because clients can choose them."""
    _counter: Iterator[int] = field(factory=lambda: count(1), init=False)
    _released: dict[bytes, list[tuple[Rank, Since]]] = field(factory=dict, init=False)
    """By lock: the ended leases that held it or waited for it, in the order of their ranks."""

    def reset(self, now: float) -> None:
        self._known_from = now
        self._granted.clear()
        self._renewed.clear()
        self._numbers.clear()
        self._released.clear()

    def applied(
        self, now: float, is_current: bool, leases: Iterable[Lease], events: Iterable[Event]
    ) -> None:
        """Record the leases of one entry, which may be old unless ``is_current``."""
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
        # A lease that waits for a later one waits for this one, too.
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
        """Return when ``lease`` was renewed or, if it never was, granted."""
        return self._renewed.get(lease) or self.since(lease).at
