"""Obtains a *grant* (permission from the rate limit) for each timer before it is claimed.

A worker has one *place* for each job that it can run concurrently.  A timer first asks for a grant
that is available immediately, and holds a place during that round trip.  If the rate limit refuses,
the timer gives up its place and joins the *line*, a local queue for that limit.  Only the first few
timers in a line wait in the rate limit itself, so a worker never reserves more grants than it can
use.  A grant that is not used in time is refunded.
"""

from __future__ import annotations

import math
from collections import Counter, deque
from collections.abc import Awaitable, Callable, Hashable
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, NamedTuple, Protocol

from attrs import define, field

from uring.client.errors import RETRY_SECONDS, is_transient
from uring.client.jobs.timers.due_queue import Due
from uring.client.jobs.timers.limit_lookup import LimitLookup, LookupFailed
from uring.client.jobs.timers.limits import CONCURRENCY_MAX
from uring.client.problems import LINGER_SECONDS, LapsingProblem
from uring.client.rate_limits.planning import Slot
from uring.client.rate_limits.queue import LATE_SECONDS
from uring.client.rate_limits.rate_limit import RateLimit, RateLimited
from uring.errors import DiskFull, UringError
from uring.utils.batching import batched
from uring.utils.runtime.base import Condition, Task

if TYPE_CHECKING:
    from uring.client.context import Context

REVIEW_SECONDS = 2.0
"""How often the rate limits of waiting timers are looked up again, in case they have changed."""
LOOKUPS_MAX = 8
"""The maximum number of periodic rate limit lookups that run concurrently.  It is also the maximum
number of slow lookups that do not count towards the worker's concurrency."""
PLACE_SECONDS = 0.5
"""How long a timer counts towards the worker's concurrency while its rate limit is looked up."""
AHEAD_SECONDS = 0.1
"""How many seconds' worth of grants a worker requests at a time, to hide the round-trip latency."""
OUTAGE_SECONDS = 5.0
"""How long a rate limit may be unreachable before that is reported as a problem."""


class Source(Protocol):
    """The part of :class:`~uring.client.jobs.timers.selection.Selection` that Grants uses."""

    on_news: Callable[[], None]

    def put_back(self, due: Due) -> None: ...
    def renew(self, due: Due) -> Due | None: ...
    def refresh(self, key: str | None) -> None: ...


class _Grant(NamedTuple):
    limit: RateLimit
    slot: Slot
    expires: float


@define(eq=False)
class _Line:
    """The queue of timers that are waiting for one rate limit, in order of arrival."""

    limit: RateLimit
    timers: deque[Due] = field(factory=deque)
    waiters: dict[Task[None], None] = field(factory=dict)


class Grants:
    def __init__(self, context: Context, title: str, lookup: LimitLookup, source: Source) -> None:
        self.places = 0
        """The number of timers that reserve worker capacity while they ask for a grant."""
        self._runtime = context.runtime
        self._lookup = lookup
        self._source = source
        self._held: Counter[str | None] = Counter()
        """For each concurrency key, how many timers from :meth:`request` are still held here."""
        self._slow_keys: set[str | None] = set()
        """The concurrency keys whose slow rate limit lookups are not counted in ``places``."""
        self._lines: dict[Hashable, _Line] = {}
        self._changed_lines: dict[_Line, None] = {}
        self._ready: deque[tuple[Due, _Grant | None]] = deque()
        self._tasks: dict[Task[None], None] = {}
        self._outage = LapsingProblem(
            context, f"the rate limit of {title}", OUTAGE_SECONDS, kind="cluster"
        )
        self._failing: str | None = None
        """The name of the rate limit that has failed last.  Only its success ends the outage."""
        self._refused_until = -math.inf
        self._has_work = Condition(self._runtime)

    # -- for the worker's loop -------------------------------------------------------------------

    @property
    def is_refused(self) -> bool:
        """Whether timers need a rate limit that this worker may not use, as with a wrong token."""
        return self._runtime.seconds() < self._refused_until

    def is_needed(self, key: str | None) -> bool:
        """Return whether timers of ``key`` may need a grant, because it may have a rate limit."""
        return key not in self._lookup.cached or self._lookup.cached[key] is not None

    def is_blocked(self, key: str | None) -> bool:
        """Return whether enough timers of ``key`` are waiting for grants already."""
        if key not in self._held:
            return False
        limit = self._lookup.cached.get(key)
        return limit is None or self._held[key] >= _depth(limit)

    def request(self, due: Due) -> None:
        """Start obtaining a grant for the timer ``due``.

        The timer is held here until :meth:`take` returns it, or until it is put back in its queue.
        """
        self._held[due.concurrency_key] += 1
        self._source.refresh(due.concurrency_key)
        self._ask(due, None)
        self._has_work.notify()

    def take(self, free: int) -> Due | None:
        """Return a timer that has its grant, or None.  The worker can start ``free`` more jobs."""
        while self._ready and self.places < free:
            held, grant = self._ready.popleft()
            if grant is not None and self._runtime.seconds() > grant.expires:
                self._ask(held, grant)
                continue
            due = self._source.renew(held)
            self._release(held)
            if due is not None:
                return due
            if grant is not None:
                self._pass_on(grant)
        while self._changed_lines and self.places < free:
            line, _ = self._changed_lines.popitem()
            wanted = min(len(line.timers), _depth(line.limit), free - self.places)
            for _ in range(wanted - len(line.waiters)):
                waiter = self._start(self._wait_in_line(line), partial(self._leave_line, line))
                line.waiters[waiter] = None
        return None

    def _release(self, due: Due) -> None:
        key = due.concurrency_key
        self._held[key] -= 1
        if not self._held[key]:
            del self._held[key]
        self._source.refresh(key)

    def _put_back(self, due: Due) -> None:
        self._source.put_back(due)
        self._release(due)

    def _start(
        self, work: Awaitable[None], on_end: Callable[[Task[None]], object] = lambda task: None
    ) -> Task[None]:
        """Run ``work`` in a task that wakes the worker's loop when it ends.

        The task is cancelled when the worker stops.
        """

        def ended() -> None:
            del self._tasks[task]
            if task.error is not None and not task.is_cancelled:
                self._runtime.log_error("a client task failed", task.error)
            on_end(task)
            self._source.on_news()

        # Defer the callback, because with Twisted the work can finish before ``task`` is set.
        task = self._runtime.start(work, partial(self._runtime.call_soon, ended))
        self._tasks[task] = None
        return task

    # -- asking for an immediate grant -----------------------------------------------------------

    def _ask(self, due: Due, expired: _Grant | None) -> None:
        self.places += 1
        self._start(self._ask_or_pause(due, expired), self._free_place)

    def _free_place(self, task: Task[None]) -> None:
        self.places -= 1

    async def _ask_or_pause(self, due: Due, expired: _Grant | None) -> None:
        try:
            await self._ask_now(due, expired)
        except LookupFailed:
            self._start(self._put_back_later(due, REVIEW_SECONDS))
        except UringError:
            self._start(self._put_back_later(due, RETRY_SECONDS))

    async def _put_back_later(self, due: Due, seconds: float) -> None:
        await self._runtime.sleep(seconds)
        self._put_back(due)

    async def _ask_now(self, due: Due, expired: _Grant | None) -> None:
        """Try to get an immediate grant for ``due``, or else add the timer to its limit's queue.

        ``expired`` is the timer's previous grant, if that expired unused.  Such a timer asks ahead
        of the queue.  Otherwise, a busy worker's grants could keep expiring before it used any.
        """
        if expired is not None:
            await _refund(expired)
        key = due.concurrency_key
        if key not in self._lookup.cached:
            await self._load_limit(key)
            self._source.refresh(key)
        limit = self._lookup.cached[key]
        if limit is None:
            self._ready.append((due, None))
            return
        if expired is not None or limit._identity not in self._lines:
            with suppress(RateLimited):
                self._ready.append((due, await self._acquire(limit, 0)))
                return
        line = self._lines.setdefault(limit._identity, _Line(limit))
        line.timers.append(due)
        self._changed_lines[line] = None

    async def _load_limit(self, key: str | None) -> None:
        timer = self._runtime.call_later(PLACE_SECONDS, partial(self._give_place_up, key))
        try:
            await self._lookup.load(key)
        finally:
            timer.cancel()
            if key in self._slow_keys:
                self._slow_keys.remove(key)
                self.places += 1

    def _give_place_up(self, key: str | None) -> None:
        """Stop counting a slow rate limit lookup towards the worker's concurrency.

        Otherwise, a ``rate_limit`` function that hangs for one key would block all other keys.
        """
        if key not in self._slow_keys and len(self._slow_keys) < LOOKUPS_MAX:
            self._slow_keys.add(key)
            self.places -= 1
            self._source.on_news()

    async def _acquire(self, limit: RateLimit, wait: float) -> _Grant:
        """Return a grant, or raise RateLimited.  A UringError is reported before it is raised."""
        try:
            slot = await limit._acquire(1, wait)
        except UringError as error:
            self._failing = limit.name
            self._report(error)
            raise
        if limit.name == self._failing:
            self._outage.resolve()
            self._refused_until = -math.inf
        return _Grant(limit, slot, self._runtime.seconds() + LATE_SECONDS)

    def _report(self, error: UringError) -> None:
        is_refused = not is_transient(error)
        if is_refused:
            self._refused_until = self._runtime.seconds() + LINGER_SECONDS
        is_certain = is_refused or isinstance(error, DiskFull)
        self._outage.report(f"cannot be used: {error}", is_certain=is_certain)

    # -- waiting in line -------------------------------------------------------------------------

    async def _wait_in_line(self, line: _Line) -> None:
        try:
            self._pass_on(await self._acquire(line.limit, math.inf))
        except UringError:
            await self._runtime.sleep(RETRY_SECONDS)

    def _leave_line(self, line: _Line, waiter: Task[None]) -> None:
        del line.waiters[waiter]
        if line.timers:
            self._changed_lines[line] = None

    def _pass_on(self, grant: _Grant) -> None:
        """Give ``grant`` to the first timer waiting for its limit, or else refund it."""
        line = self._lines.get(grant.limit._identity)
        if line is None:
            self._start(_refund(grant))
            return
        self._ready.append((line.timers.popleft(), grant))
        if not line.timers:
            del self._lines[grant.limit._identity]

    # -- the regular review ----------------------------------------------------------------------

    async def run(self) -> None:
        """Periodically recheck the waiting timers and their rate limits, until cancelled."""
        try:
            while True:
                await self._has_work.until(lambda: self._held or self._lookup.cached)
                await self._runtime.sleep(REVIEW_SECONDS)
                self._drop_expired_grants()
                await self._look_up_limits()
                for line in list(self._lines.values()):
                    self._review(line)
                self._source.on_news()
        except self._runtime.Cancelled:
            for task in list(self._tasks):
                task.cancel()
            self._outage.resolve()
            self._lookup.close()
            raise

    def _drop_expired_grants(self) -> None:
        """Refund expired grants, so that other workers can use them while this worker is busy."""
        now = self._runtime.seconds()
        for _ in range(len(self._ready)):
            due, grant = self._ready.popleft()
            if grant is not None and now <= grant.expires:
                self._ready.append((due, grant))
                continue
            self._put_back(due)
            if grant is not None:
                self._start(_refund(grant))

    async def _look_up_limits(self) -> None:
        lookup = self._lookup
        waiting = {due.concurrency_key: None for it in self._lines.values() for due in it.timers}
        lookup.cached = {key: limit for key, limit in lookup.cached.items() if key in waiting}
        idle = [key for key in waiting if key not in lookup.pending]
        for keys in batched(idle, LOOKUPS_MAX):
            tasks = [self._runtime.start(lookup.load(key)) for key in keys]
            for task in tasks:  # with a timeout, so a hanging lookup cannot block other keys
                await task.wait(REVIEW_SECONDS)

    def _review(self, line: _Line) -> None:
        identity = line.limit._identity
        for _ in range(len(line.timers)):
            held = line.timers.popleft()
            limit = self._lookup.cached.get(held.concurrency_key, line.limit)
            if limit is None or limit._identity != identity:
                self._put_back(held)
            elif (due := self._source.renew(held)) is None:
                self._release(held)
            else:
                line.timers.append(due)
        if not line.timers:
            del self._lines[identity]
        for waiter in list(line.waiters)[len(line.timers) :]:
            waiter.cancel()


def _depth(limit: RateLimit) -> int:
    return min(math.ceil(AHEAD_SECONDS / limit._interval), CONCURRENCY_MAX)


async def _refund(grant: _Grant) -> None:
    with suppress(UringError):  # an unrefunded grant is wasted, but cannot exceed the limit
        await grant.limit._refund(grant.slot)
