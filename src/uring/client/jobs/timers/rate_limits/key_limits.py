"""Applies the rate limit that the user's function returns for each concurrency key.

A worker has one *place* for each job that it can run concurrently.  When the fair queue chooses a
timer, the timer holds a place while its limit is looked up and asked for an immediate grant.  If
the limit is exhausted, the timer's key leaves the fair queue for the limit's *line*, so that it
does not hold up keys with other limits.  A line keeps the fair queue's order, and chooses a timer
whenever a grant has arrived.  No step takes longer because a line is long.
"""

from collections import Counter, OrderedDict, deque
from collections.abc import Callable, Hashable, Iterator
from contextlib import suppress
from functools import partial
from itertools import islice, takewhile

from attrs import define, field

from uring.client.context import Context
from uring.client.errors import RETRY_SECONDS
from uring.client.jobs.timers.queues.due_queue import Due
from uring.client.jobs.timers.queues.fair_queue import FairQueue
from uring.client.jobs.timers.rate_limits.grants import (
    REVIEW_SECONDS,
    Choice,
    Grants,
    Requests,
    is_unusable,
)
from uring.client.jobs.timers.rate_limits.limit_lookup import LimitLookup, LookupFailed
from uring.client.problems import LINGER_SECONDS
from uring.client.rate_limits.rate_limit import RateLimit, RateLimited
from uring.core.recipes.jobs.timer_limits import EXCEPTIONS_MAX, Capacity
from uring.errors import UringError
from uring.utils.batching import slices
from uring.utils.runtime.base import Task

LOOKUPS_MAX = 8
"""The maximum number of periodic rate limit lookups that run concurrently.  It is also the maximum
number of slow lookups that do not count towards the worker's concurrency."""
REVIEWED_MAX = 500
"""The maximum number of waiting keys whose limits one review looks up again."""
PASSED_MAX = 32
"""The maximum number of keys that a key passes when it joins a line."""
PLACE_SECONDS = 0.5
"""How long a timer counts towards the worker's concurrency while its rate limit is looked up."""
CAPACITY_SECONDS = 1.0
"""How long a description of the worker's capacity is reused, because each change is a write."""


@define(eq=False)
class _Line(Requests):
    """The keys that wait for one exhausted rate limit."""

    keys: OrderedDict[str, None] = field(factory=OrderedDict)
    has_unkeyed: bool = False
    is_unkeyed_next: bool = True
    """As in the fair queue, timers without a key alternate with the others."""

    @property
    def is_empty(self) -> bool:
        return not self.keys and not self.has_unkeyed

    def add(self, key: str, round_of: Callable[[str], int]) -> None:
        """Add ``key`` at the back, but ahead of keys that belong to a later round.

        Keys in other workers' shares join late, when some keys have had their turn already.
        """
        own_round = round_of(key)
        last = islice(reversed(self.keys), PASSED_MAX)
        passed = list(takewhile(lambda other: round_of(other) > own_round, last))
        self.keys[key] = None
        for other in reversed(passed):
            self.keys.move_to_end(other)

    def __iter__(self) -> Iterator[str | None]:
        if self.has_unkeyed:
            yield None
        yield from self.keys


class KeyLimits(Grants):
    def __init__(self, context: Context, title: str, lookup: LimitLookup, queue: FairQueue) -> None:
        super().__init__(context, title, queue.on_news)
        self._lookup = lookup
        self._queue = queue
        self._places = 0
        """The number of timers that reserve worker capacity while they ask for a grant."""
        self._held: Counter[str | None] = Counter()
        """For each key, how many of its timers are out of the fair queue to ask for a grant."""
        self._answered: deque[Choice] = deque()
        self._slow_keys: set[str | None] = set()
        """The concurrency keys whose slow rate limit lookups are not counted in ``_places``."""
        self._unusable_until: dict[str | None, float] = {}
        self._lines: dict[Hashable, _Line] = {}
        self._line_of: dict[str | None, _Line] = {}
        self._changed_lines: OrderedDict[_Line, None] = OrderedDict()
        self._unreviewed: list[str | None] = []
        self._is_skipping = False
        """Whether the last timer that the fair queue chose had an exhausted limit."""
        self._is_checking_newest = False
        self._is_full = False
        self._capacities: dict[bool, tuple[float, Capacity | None]] = {}
        queue.set_aside(self._is_blocked, self._on_key_change)

    # -- for the worker's loop -------------------------------------------------------------------

    def take(self, now: int, free: int) -> Choice | None:
        while self._places < free and (self._answered or self._grants):
            choice = self._use_answer() if self._answered else self._use_grant(now)
            if choice is not None:
                return choice
        self._serve_lines(now, free)
        while self._places < free and (due := self._queue.take(now)) is not None:
            key = due.concurrency_key
            if key in self._lookup.cached and self._lookup.cached[key] is None:
                return Choice(due)
            self._hold(due)
        self._check_newest()
        return None

    def _is_blocked(self, key: str | None) -> bool:
        """Return whether the fair queue should pass over ``key``."""
        if key in self._line_of:
            return True
        if key not in self._held:
            return False
        limit = self._lookup.cached.get(key)
        return limit is None or self._held[key] >= Requests(limit).depth

    def _use_answer(self) -> Choice | None:
        held, grant = self._answered.popleft()
        if grant is not None and self._has_expired(grant):
            grant.refund()
            self._ask(held)
            return None
        due = self._queue.renew(held)
        self._release(held)
        if due is not None:
            return Choice(due, grant)
        if grant is not None:
            self.give_back(grant)
        return None

    def _use_grant(self, now: int) -> Choice | None:
        grant = self._grants.popleft()
        line = self._lines.get(grant.limit._identity)
        if line is not None and not line.is_empty and self._has_expired(grant):
            # Hold a place this time.  Otherwise, a busy worker's grants could keep expiring.
            grant.refund()
            self._places += 1
            self._start(self._replace_grant(line.limit), self._free_place)
            return None
        due = None if line is None else self._take_from_line(line, now)
        if due is None:
            grant.refund()
            return None
        return Choice(due, grant)

    async def _replace_grant(self, limit: RateLimit) -> None:
        with suppress(RateLimited, UringError):  # the line's own requests continue
            self._grants.append(await self._acquire(limit, 0))

    # -- asking for an immediate grant -----------------------------------------------------------

    def _hold(self, due: Due) -> None:
        self._held[due.concurrency_key] += 1
        self._queue.refresh(due.concurrency_key)
        self._ask(due)

    def _release(self, due: Due) -> None:
        key = due.concurrency_key
        self._held[key] -= 1
        if not self._held[key]:
            del self._held[key]
        self._queue.refresh(key)

    def _put_back(self, due: Due) -> None:
        self._queue.put_back(due)
        self._release(due)

    def _ask(self, due: Due) -> None:
        self._places += 1
        self._start(self._ask_or_pause(due), self._free_place)

    def _free_place(self, task: Task[None]) -> None:
        self._places -= 1

    async def _ask_or_pause(self, due: Due) -> None:
        key = due.concurrency_key
        try:
            await self._ask_now(due)
        except LookupFailed:
            self._note_unusable(key)
            self._start(self._put_back_later(due, REVIEW_SECONDS))
        except UringError as error:
            if is_unusable(error):
                self._note_unusable(key)
            self._start(self._put_back_later(due, RETRY_SECONDS))
        else:
            self._unusable_until.pop(key, None)

    def _note_unusable(self, key: str | None) -> None:
        self._unusable_until[key] = self._runtime.seconds() + LINGER_SECONDS

    async def _put_back_later(self, due: Due, seconds: float) -> None:
        await self._runtime.sleep(seconds)
        self._put_back(due)

    async def _ask_now(self, due: Due) -> None:
        """Ask the rate limit whether ``due`` may start now.  If not, queue its concurrency key."""
        key = due.concurrency_key
        if key not in self._lookup.cached:
            await self._load_limit(key)
            self._queue.refresh(key)
        limit = self._lookup.cached[key]
        if limit is None:
            self._answered.append(Choice(due))
            return
        exhausted_until = self._runtime.seconds()
        if limit._identity not in self._lines:
            try:
                self._answered.append(Choice(due, await self._acquire(limit, 0)))
                return
            except RateLimited as refusal:
                exhausted_until = self._runtime.seconds() + refusal.retry_after
        self._put_back(due)
        self._join_line(key, limit, exhausted_until)
        self._is_skipping = True

    async def _load_limit(self, key: str | None) -> None:
        timer = self._runtime.call_later(PLACE_SECONDS, partial(self._give_place_up, key))
        try:
            await self._lookup.load(key)
        finally:
            timer.cancel()
            if key in self._slow_keys:
                self._slow_keys.remove(key)
                self._places += 1

    def _give_place_up(self, key: str | None) -> None:
        """Stop counting a slow rate limit lookup towards the worker's concurrency.

        Otherwise, a ``rate_limit`` function that hangs for one key would block all other keys.
        """
        if key not in self._slow_keys and len(self._slow_keys) < LOOKUPS_MAX:
            self._slow_keys.add(key)
            self._places -= 1
            self._on_news()

    def _check_newest(self) -> None:
        """While the worker skips exhausted keys, also try the key that has arrived last.

        Skipping thousands of keys takes seconds, although none of them can start a timer.
        """
        if self._is_skipping and not self._is_checking_newest:
            self._is_skipping = False
            key = self._queue.pop_newest_key()
            if key is not None and key not in self._lookup.pending:
                self._is_checking_newest = True
                self._start(self._try_ahead_of_turn(key))

    async def _try_ahead_of_turn(self, key: str) -> None:
        try:
            await self._look_up([key], PLACE_SECONDS)
        finally:
            self._is_checking_newest = False
        if key not in self._lookup.cached or self._is_blocked(key):
            return
        limit = self._lookup.cached[key]
        if limit is not None and limit._identity in self._lines:
            return  # it must not overtake keys with the same limit
        if (due := self._queue.take_from(key, self._queue.now())) is not None:
            self._hold(due)

    # -- the lines -------------------------------------------------------------------------------

    def _join_line(self, key: str | None, limit: RateLimit, exhausted_until: float) -> None:
        if key in self._line_of or not self._queue.count_of(key, self._queue.now(), 1):
            return
        line = self._lines.setdefault(limit._identity, _Line(limit))
        line.note_refusal(exhausted_until)
        self._line_of[key] = line
        if key is None:
            line.has_unkeyed = True
        else:
            line.add(key, self._queue.round_of)
        self._changed_lines[line] = None
        self._queue.refresh(key)
        if len(self._line_of) <= EXCEPTIONS_MAX:
            self._capacities.clear()

    def _leave_line(self, key: str | None) -> None:
        if (line := self._line_of.pop(key, None)) is None:
            return
        if key is None:
            line.has_unkeyed = False
        else:
            del line.keys[key]
        self._changed_lines[line] = None
        self._queue.refresh(key)

    def _dissolve(self, line: _Line) -> None:
        """Return a line's keys to the fair queue, which has their limits looked up again."""
        for key in list(line):
            self._leave_line(key)

    def _on_key_change(self, key: str, can_start: bool, has_started: bool) -> None:
        if (line := self._line_of.get(key)) is None:
            return
        if not can_start:
            self._leave_line(key)
        elif has_started:
            line.keys.move_to_end(key)

    def _take_from_line(self, line: _Line, now: int) -> Due | None:
        while not line.is_empty:
            is_unkeyed = line.has_unkeyed and (line.is_unkeyed_next or not line.keys)
            key = None if is_unkeyed else self._queue.first_uncontested(line.keys, now)
            if (due := self._queue.take_from(key, now)) is not None:
                line.is_unkeyed_next = not is_unkeyed
                if key is not None and key in line.keys:
                    line.keys.move_to_end(key)
                return due
            self._leave_line(key)
        return None

    def _serve_lines(self, now: int, free: int) -> None:
        """Request as many grants for each changed line as its timers could use."""
        while self._changed_lines and self._places < free:
            line, _ = self._changed_lines.popitem(last=False)
            most = min(line.depth, free)
            wanted = 0
            for key in list(islice(line, most)):
                count = self._queue.count_of(key, now, most - wanted)
                if not count:
                    self._leave_line(key)
                wanted += count
                if wanted == most:
                    break
            self._request(line, wanted)
            self._drop_if_idle(line)

    def _drop_if_idle(self, line: _Line) -> None:
        if line.is_empty and not line.asked_at and self._lines.get(line.limit._identity) is line:
            del self._lines[line.limit._identity]

    def _on_request_end(self, requests: Requests, task: Task[None]) -> None:
        assert isinstance(requests, _Line)
        super()._on_request_end(requests, task)
        self._changed_lines[requests] = None

    def _on_unusable(self, requests: Requests) -> None:
        assert isinstance(requests, _Line)
        self._dissolve(requests)
        if self._lines.get(requests.limit._identity) is requests:
            del self._lines[requests.limit._identity]

    # -- why timers wait -------------------------------------------------------------------------

    def capacity(self, is_full: bool) -> Capacity | None:
        self._is_full = is_full
        now = self._runtime.seconds()
        if is_full not in self._capacities or now >= self._capacities[is_full][0]:
            self._capacities[is_full] = now + CAPACITY_SECONDS, self._describe(is_full, now)
        return self._capacities[is_full][1]

    def _describe(self, is_full: bool, now: float) -> Capacity | None:
        unusable = [*islice(self._unusable_until, EXCEPTIONS_MAX + 1), *self._slow_keys]
        if not is_full and len(unusable) <= EXCEPTIONS_MAX:
            return Capacity.limiting_all_but(unusable, is_full) if unusable else None
        lines = (line for line in self._lines.values() if line.is_exhausted(now))
        limited = list(islice((key for line in lines for key in line), EXCEPTIONS_MAX + 1))
        if len(limited) <= EXCEPTIONS_MAX:
            return Capacity.limiting(limited, is_full)
        lines = (line for line in self._lines.values() if not line.is_exhausted(now))
        starved = list(islice((key for line in lines for key in line), EXCEPTIONS_MAX))
        late = self._queue.late_keys(EXCEPTIONS_MAX)
        return Capacity.limiting_all_but([*unusable, *late, *starved], is_full)

    # -- the regular review ----------------------------------------------------------------------

    async def _review(self) -> None:
        now = self._runtime.seconds()
        self._unusable_until = {key: end for key, end in self._unusable_until.items() if end > now}
        self._lookup.cached.clear()
        self._drop_expired_answers()
        await self._review_limits()
        for line in list(self._lines.values()):
            if line.is_empty:
                line.cancel_beyond(0)
                self._drop_if_idle(line)
        if self._is_full:
            await self._find_exhausted_keys()

    def _drop_expired_answers(self) -> None:
        for _ in range(len(self._answered)):
            due, grant = self._answered.popleft()
            if grant is not None and not self._has_expired(grant):
                self._answered.append(Choice(due, grant))
                continue
            self._put_back(due)
            if grant is not None:
                grant.refund()

    async def _look_up(self, keys: list[str | None], seconds: float) -> None:
        """Cache the limits of ``keys``, waiting at most ``seconds`` for each, since it may hang."""
        idle = [key for key in keys if key not in self._lookup.pending]
        for batch in slices(idle, LOOKUPS_MAX):
            for task in [self._runtime.start(self._lookup.load(key)) for key in batch]:
                await task.wait(seconds)

    async def _review_limits(self) -> None:
        """Look up the limits of the next waiting keys, and release those that have changed."""
        self._unreviewed = self._unreviewed or list(reversed(self._line_of))
        keys = [key for key in self._unreviewed[-REVIEWED_MAX:] if key in self._line_of]
        del self._unreviewed[-REVIEWED_MAX:]
        await self._look_up(keys, REVIEW_SECONDS)
        changes: Counter[_Line] = Counter()
        for key in keys:
            if (line := self._line_of.get(key)) is None:
                continue
            limit = self._lookup.cached.get(key, line.limit)
            is_changed = limit is None or limit._identity != line.limit._identity
            changes[line] += 1 if is_changed else -1
            if is_changed or not self._queue.count_of(key, self._queue.now(), 1):
                self._leave_line(key)
        # If most of the sample has changed, the rest of the line must not keep its old limit.
        for line in +changes:
            self._dissolve(line)

    async def _find_exhausted_keys(self) -> None:
        """Move overdue keys with an exhausted limit into its line, although the worker is full."""
        keys = self._queue.late_keys(EXCEPTIONS_MAX)
        await self._look_up([key for key in keys if key not in self._lookup.cached], PLACE_SECONDS)
        exhausted_until: dict[Hashable, float] = {}
        with suppress(UringError):  # the next request reports it
            for key in keys:
                if (limit := self._lookup.cached.get(key)) is None:
                    continue
                if limit._identity not in exhausted_until:
                    exhausted_until[limit._identity] = await limit._exhausted_until()
                if exhausted_until[limit._identity] > self._runtime.seconds():
                    self._join_line(key, limit, exhausted_until[limit._identity])

    def _close(self) -> None:
        super()._close()
        for _, grant in self._answered:
            if grant is not None:
                grant.refund()
        self._answered.clear()
        self._lookup.close()
