"""Records when this node saw leases being granted and locks being released.

The replicated state contains no timestamps, so these times are local to the node, and only for
display.
"""

from collections.abc import Iterable, Iterator
from itertools import count

from attrs import define, field
from msgspec import Struct

from uring.core.keyspace.changes import Change, Event
from uring.core.keyspace.commands import Lease
from uring.core.keyspace.leases import GRANTS
from uring.core.recipes.locks import lease_ids_in

LOCKS_MAX = 10_000
"""The maximum number of locks whose release times are kept.  The oldest lock is evicted first."""
RELEASES_MAX = 8
"""The number of release times to keep per lock.

A waiter that gives up is also recorded as a release, so the latest release is not always the one
that freed the lock.
"""

Rank = tuple[int, int]
"""A sort key that orders leases by age: (grant sequence number, lease ID).

The sequence number is 0 if this node did not see the grant.
"""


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
    _numbers: dict[int, int] = field(factory=dict, init=False)
    """The order in which the leases were granted, as a sequence number by lease ID.

    Lease IDs do not show the order, because clients can choose them.
    """
    _counter: Iterator[int] = field(factory=lambda: count(1), init=False)
    _released: dict[bytes, list[tuple[Rank, Since]]] = field(factory=dict, init=False)
    """For each lock, when its past holders and waiters left, as sorted (rank, time) pairs."""

    def reset(self, now: float) -> None:
        self._known_from = now
        self._granted.clear()
        self._numbers.clear()
        self._released.clear()

    def applied(
        self, now: float, is_current: bool, leases: Iterable[Lease], events: Iterable[Event]
    ) -> None:
        """Record the lease changes of one log entry.

        ``is_current`` says whether this node is up to date.  If not, the times are marked as
        inexact.
        """
        since = Since(now, is_current)
        ended: dict[int, Rank] = {}
        for lease in leases:
            if not lease.alive:
                self._granted.pop(lease.id, None)
                ended[lease.id] = self._numbers.pop(lease.id, 0), lease.id
            elif lease.renewals % GRANTS == 0:
                self._granted[lease.id] = since
                self._numbers[lease.id] = next(self._counter)
        for event in events if ended else ():
            if isinstance(event, Change) and not event.new:
                key = event.name[1:]
                for lease_id in ended.keys() & lease_ids_in(key):
                    self._release(key.rpartition(b"/")[0], ended[lease_id], since)

    def _release(self, lock: bytes, rank: Rank, since: Since) -> None:
        # Leases get a lock in order of rank.  Drop the recorded releases of higher-ranked leases:
        # any waiter that queued behind them also had to wait for this release, which is more
        # recent.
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
