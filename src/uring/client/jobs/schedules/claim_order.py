"""Decides the order in which processes try to start a schedule's runs.

Each client publishes the schedules that it offers to run.  All clients derive the same order from
those offers, so the algorithm must not change between releases.  The order only spreads the work
and saves requests; a transaction decides which process actually gets a run.
"""

from collections.abc import Iterable
from hashlib import blake2b
from typing import NamedTuple

from uring.client.results import Item
from uring.core.recipes.jobs.schedules.state import Offer, WorkerInfo

TURN_SECONDS = 1.0
"""How long each process has to start a run before the next process tries too."""
STAND_INS_MAX = 20
"""The maximum number of overdue runs that a process takes over per ``TURN_SECONDS``."""
STAND_IN_WAIT_MAX = 10.0


class Order(NamedTuple):
    """This process's position among the processes that offer to run a schedule."""

    rank: int
    """The number of processes ahead of this one in the order."""
    processes: int
    newest: str
    """The digest of the most recently deployed timetable, which is the one in effect."""
    since: int
    """The earliest time at which one of the running processes offered to run the schedule."""

    def is_more_urgent(self, before: Order | None) -> bool:
        """Return whether this process may have to act sooner than under the previous order."""
        return before is None or self.rank < before.rank or self.newest != before.newest


class Ranking:
    def __init__(self) -> None:
        self._offers: dict[str, dict[str, Offer]] = {}
        """Each process's offers to run schedules, by its worker key and then by schedule name."""
        self._orders: dict[tuple[str, str], Order] = {}
        """The cached results of :meth:`order`, which is needed again after every run."""
        self._stand_ins = 0
        self._stand_ins_until = 0.0

    def read(self, key: str, item: Item | None) -> None:
        """Record which schedules a process offers to run, given its worker ``key`` and ``item``."""
        self._orders.clear()
        self._offers.pop(key, None)
        if item is not None:
            self._offers[key] = WorkerInfo.decode(item.value).schedules

    def order(self, name: str, own: str) -> Order | None:
        """Return where the process ``own`` ranks among those that offer the schedule ``name``.

        Returns None if that process does not offer the schedule.  Processes with the newest
        timetable come first.  Ties are broken by rendezvous hashing.
        """
        if name not in self._offers.get(own, ()):
            return None
        if (name, own) not in self._orders:
            offers = {key: each[name] for key, each in self._offers.items() if name in each}
            newest = _newest_digest(offers.values())
            keys = sorted(offers, key=lambda it: (offers[it].digest != newest, digest(it + name)))
            since = min(each.since for each in offers.values())
            self._orders[name, own] = Order(keys.index(own), len(keys), newest, since)
        return self._orders[name, own]

    def is_offered_by_others(self, name: str, own: str) -> bool:
        return any(name in each for key, each in self._offers.items() if key != own)

    def wait(self, rank: int, late: float, now: float) -> float:
        """Return how long the process at ``rank`` should wait before acting, or 0 to act now.

        ``late`` is the number of seconds by which the action is already overdue.
        """
        if (left := rank * TURN_SECONDS - late) > 0 or not rank:
            return max(0, left)
        # Limit how many overdue runs this process takes over.  If the cluster is merely slow, every
        # process would otherwise try to claim every run, and overload it.
        if now >= self._stand_ins_until:
            self._stand_ins = 0
            self._stand_ins_until = now + TURN_SECONDS
        self._stand_ins += 1
        return 0 if self._stand_ins <= STAND_INS_MAX else min(late, STAND_IN_WAIT_MAX)


def digest(text: str) -> str:
    return blake2b(text.encode(), digest_size=4).hexdigest()


def _newest_digest(offers: Iterable[Offer]) -> str:
    """Return the digest of the most recently deployed timetable among ``offers``.

    A timetable's deployment time is the time of its oldest offer.  That way, restarting one of the
    processes with the old timetable does not undo a deployment.
    """
    appeared: dict[str, int] = {}
    for each in offers:
        appeared[each.digest] = min(each.since, appeared.get(each.digest, each.since))
    return max(appeared, key=lambda each: (appeared[each], each))
