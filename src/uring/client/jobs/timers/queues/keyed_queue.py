"""Decides which concurrency key starts a timer next.

Keys take turns in *rounds*: each key that has a due timer and a free slot starts one timer per
round.  Every worker sees the timers that other workers start, so they agree on the rounds without
storing them.  To avoid conflicts, each worker prefers its own *share* of the keys, chosen by a
hash.
"""

import math
from bisect import bisect_left, insort
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from itertools import islice
from typing import NamedTuple

from uring.client.context import Context
from uring.client.jobs.session import JobSession
from uring.client.jobs.timers.queues.backlog import Backlog
from uring.client.jobs.timers.queues.backlogs import Backlogs
from uring.client.jobs.timers.queues.due_queue import STAND_IN_MS, Due, SharedQueue
from uring.client.jobs.timers.queues.unusable_timers import UnusableTimers
from uring.client.results import Item
from uring.core.recipes.jobs.keyed_timers import KeyedIndex

LEAD_MAX = 3
"""How many rounds ahead a concurrency key's next turn can be.

Each timer that a key starts postpones its next turn by one round.  Without this limit, a key that
started many timers in one round would have to wait for just as many rounds.
"""
ARRIVALS_MAX = 100
"""How many of the keys that have joined the queue last are remembered."""
CONTESTED_PER_WORKER = 4
"""How many keys for each worker may be passed over to avoid another conflict."""

type OnKeyChange = Callable[[str, bool, bool], None]
"""Takes a key, whether it can start a timer, and whether another worker has just started one."""

_ASLEEP = -1000


class _Place(NamedTuple):
    """A concurrency key's position in a queue: ordered by round (``turn``), and then by time."""

    turn: int
    since: int
    key: str


class KeyedQueue(SharedQueue[list[_Place]]):
    """A fair queue of the concurrency keys that have timers to start.

    A worker's share is the sorted list of its preferred keys that can start a timer now.
    """

    def __init__(
        self,
        context: Context,
        session: JobSession,
        index: KeyedIndex,
        unusable: UnusableTimers,
        per_key: int | None,
        on_news: Callable[[], None],
    ) -> None:
        super().__init__([])
        self.backlogs = Backlogs(context, session, index, unusable, self._on_change, on_news)
        self.is_blocked: Callable[[str], bool] = lambda key: False
        """Returns whether a key is waiting for its own rate limit."""
        self.on_blocked_change: OnKeyChange = lambda key, can_start, has_started: None
        self._clock = session.clock
        self._per_key = per_key or math.inf
        self._round = -1
        self._sleeping: list[_Place] = []
        """The keys whose first timer is not due yet, sorted by due time.  ``turn`` is _ASLEEP."""
        self._places: dict[str, _Place] = {}
        self._arrivals: deque[str] = deque(maxlen=ARRIVALS_MAX)
        self._are_full: Sequence[bool] = [False]

    # -- choosing the next timer -----------------------------------------------------------------

    def take(self, now: int) -> Due | None:
        """Return the timer to claim next.  Pass it to :meth:`put_back` unless the claim is won."""
        self.next_turn = None
        if not self._places:
            return None
        self._catch_up(now)
        while (place := self._choose(now)) is not None:
            if (due := self.take_from(place.key, now)) is not None:
                return due
        if self._sleeping:
            self._has_come(self._sleeping[0].since, now)
        return None

    def count(self, now: int, most: int) -> int:
        """Count the timers that could start in the share that :meth:`take` would use."""
        self.next_turn = None
        self._catch_up(now)
        if (chosen := self._choose(now)) is None:
            return 0
        count = 0
        for place in self._share_of(chosen.key):
            count += self.count_of(place.key, now, most - count) or 1
            if count >= most:
                break
        return count

    def count_of(self, key: str, now: int, most: int) -> int:
        """Count the timers of ``key`` that could start, up to ``most``."""
        backlog = self.backlogs.by_key.get(key)
        if backlog is None or self._startable(backlog) is None:
            return 0
        free = max(1, self._per_key - len(backlog.slots) - len(backlog.taken))
        count = backlog.count_due(now, int(min(most, free)))
        self.backlogs.rest(backlog)
        return count

    def _catch_up(self, now: int) -> None:
        while self._sleeping and self._has_come(self._sleeping[0].since, now):
            backlog = self.backlogs.by_key[self._sleeping[0].key]
            self._place(backlog, now)
            self.backlogs.rest(backlog)
        self._advance_round()

    def first_uncontested(self, keys: Iterable[str], now: int) -> str:
        """Return the first of ``keys``, but after a conflict prefer this worker's own share."""
        if now < self._stepped_back:
            for key in islice(keys, CONTESTED_PER_WORKER * len(self._shares)):
                if self._is_own(key):
                    return key
        return next(iter(keys))

    def pop_newest_key(self) -> str | None:
        """Return the key of this worker's share that has joined the queue last, each key once."""
        while self._arrivals:
            key = self._arrivals.pop()
            if key in self._places and self._is_own(key):
                return key
        return None

    def late_keys(self, now: int, most: int) -> list[str]:
        """Return those among the first ``most`` keys that have late timers."""
        self._catch_up(now)
        places = sorted(place for share in self._shares for place in share[:most])[:most]
        return [it.key for it in places if self.backlogs.by_key[it.key].has_late_timers(now)]

    def take_from(self, key: str, now: int) -> Due | None:
        """Return the next timer of ``key``, even if it is not that key's turn."""
        backlog = self.backlogs.by_key.get(key)
        if backlog is None:
            return None
        first = self._startable(backlog)
        if first is None or first.time > now:
            self._place(backlog, now)  # the clock may have been set back
            return None
        due = backlog.take()
        self._count_start(backlog)
        self.backlogs.review(backlog)
        return due

    def _choose(self, now: int) -> _Place | None:
        """Return the next concurrency key to start a timer for, or None.

        This worker's own keys come first, unless another worker's share is in an earlier round.
        """
        own = self._shares[self._rank]
        chosen = own[0] if own else None
        # The number of workers with spare capacity between the share's owner and this worker.  They
        # get to help the owner first.
        closer = 0
        for distance in range(1, len(self._shares)):
            share = self._shares[self._rank - distance]
            is_full = self._are_full[self._rank - distance]
            if share and (chosen is None or share[0].turn < chosen.turn):
                delay = STAND_IN_MS * (closer + (bool(own) or not is_full))
                chosen = self._spare_place(share, distance, delay, now) or chosen
            closer += not is_full
        return chosen

    def _spare_place(
        self, share: list[_Place], distance: int, delay: int, now: int
    ) -> _Place | None:
        """Choose a key from another worker's share that no other worker is about to take.

        The key must have been waiting for at least ``delay`` milliseconds.
        """
        first = share[0]
        if not self._has_come(max(first.since + delay, self._stepped_back), now):
            return None
        count = bisect_left(share, (first.turn, now - delay + 1))
        # To avoid conflicts, the share's owner takes keys from the front, and each other worker
        # takes them from a different position.
        others = len(self._shares) - 1
        return share[(count - 1) * (others + 1 - distance) // others]

    def put_back(self, due: Due) -> None:
        backlog = self.backlogs.by_key.get(str(due.concurrency_key))
        if backlog is not None and backlog.has(due) and due.key in backlog.taken:
            backlog.put_back(due)
            backlog.turn = self._turn_of(backlog) - 1
            self._remove(backlog.key)
            self.backlogs.review(backlog)

    def lose(self, due: Due, slot: Item | None, asked: int, now: int) -> None:
        """Forget a timer whose claim failed with a conflict; see :meth:`_step_back`."""
        self.backlogs.correct(due, slot)
        self._step_back(str(due.concurrency_key), asked, now)

    def share(self, rank: int, are_full: Sequence[bool]) -> None:
        """Set this worker's ``rank`` among all workers, and which workers are at full capacity."""
        self._rank = rank
        self._are_full = are_full
        if len(are_full) != len(self._shares):
            places = sorted(place for share in self._shares for place in share)
            self._shares = [[] for _ in are_full]
            for place in places:
                self._insert(place)

    def is_stalled(self, key: str, since: float) -> bool:
        """Return whether timers of ``key`` are late, and the same runs have held all its slots.

        ``since`` is the start of the period in question, on the runtime's clock.
        """
        backlog = self.backlogs.by_key.get(key)
        if backlog is None or backlog.slots_changed_at > since:
            return False
        is_full = sum(number < self._per_key for number in backlog.slots) == self._per_key
        return is_full and backlog.has_late_timers(self._clock.now_ms())

    # -- rounds ----------------------------------------------------------------------------------

    def _advance_round(self) -> None:
        """Move on to the earliest round in which a key is waiting.

        The round stays the same while the index scan is catching up, because the scan may still
        find keys that belong in the current round.
        """
        if not self.backlogs.is_behind:
            lowest = min((share[0].turn for share in self._shares if share), default=self._round)
            self._round = max(self._round, lowest)

    def _turn_of(self, backlog: Backlog) -> int:
        """Return the round in which the backlog's key may start its next timer.

        A new key joins the next round, because a stream of new keys could otherwise keep the
        current round from ending.  A key that has missed rounds, for example while waiting for its
        rate limit, does not get to make them up.
        """
        return self._round + 1 if backlog.turn is None else max(backlog.turn, self._round)

    def _count_start(self, backlog: Backlog) -> None:
        self._advance_round()
        backlog.turn = min(self._turn_of(backlog) + 1, self._round + LEAD_MAX)
        self._remove(backlog.key)

    # -- the places of keys ----------------------------------------------------------------------

    def _on_change(self, backlog: Backlog, has_started: bool) -> None:
        if has_started:
            self._count_start(backlog)
        now = self._clock.now_ms()
        if self.is_blocked(backlog.key):
            first = self._startable(backlog)
            can_start = first is not None and first.time <= now
            self.on_blocked_change(backlog.key, can_start, has_started)
        self._place(backlog, now)

    def refresh(self, key: str) -> None:
        """Update the queue position of ``key`` after ``is_blocked(key)`` has changed."""
        if (backlog := self.backlogs.by_key.get(key)) is not None:
            self._place(backlog, self._clock.now_ms())
            self.backlogs.rest(backlog)

    def _startable(self, backlog: Backlog) -> Due | None:
        first = self.backlogs.first_of(backlog)
        return first if first is not None and backlog.free_slot() < self._per_key else None

    def _place(self, backlog: Backlog, now: int) -> None:
        key = backlog.key
        first = self._startable(backlog)
        turn = self._turn_of(backlog)
        is_ahead = self.backlogs.is_behind and turn > self._round + 1 and len(backlog.known) > 1
        if first is None or is_ahead or self.is_blocked(key):
            self._remove(key)
        elif first.time > now:
            self._remove(key)
            self._insert(_Place(_ASLEEP, first.time, key))
        elif key not in self._places or self._places[key].turn == _ASLEEP:
            self._remove(key)
            if backlog.turn is None:
                self._arrivals.append(key)
            backlog.turn = turn
            self._insert(_Place(turn, now, key))

    def _list_of(self, place: _Place) -> list[_Place]:
        return self._sleeping if place.turn == _ASLEEP else self._share_of(place.key)

    def _insert(self, place: _Place) -> None:
        insort(self._list_of(place), place)
        self._places[place.key] = place

    def _remove(self, key: str) -> None:
        if (place := self._places.pop(key, None)) is not None:
            places = self._list_of(place)
            del places[bisect_left(places, place)]
