"""Reads and writes the keys of rate limits, with one transaction at a time for each limit."""

from __future__ import annotations

import math
from collections.abc import Callable
from copy import copy
from typing import TYPE_CHECKING, Any, TypeAlias, TypeVar

from attrs import define
from msgspec.structs import replace

from uring.client.arguments import TTL_SECONDS_MAX
from uring.client.cluster_time import read_origin, trusts_own_clock
from uring.client.key_calls import KeyCalls
from uring.client.results import Item
from uring.client.transactions import compare, get_op, put_op
from uring.errors import Conflict
from uring.recipes.rate_limits import PREFIX, State
from uring.runtime.base import Future, resolve

if TYPE_CHECKING:
    from uring.client.context import Context

T = TypeVar("T")
Update: TypeAlias = Callable[[State, float], tuple[State, T]]
"""Gets the state and the time; returns the new state, and a result.  It may be called again."""

IDLE_SECONDS = 4
"""A key outlives its state by at least this time, so that a busy limit needs few new leases."""
CLOCK_ERROR_SECONDS_MAX = 1.0
"""A process whose clock differs more from the cluster's uses the cluster's time."""
RECHECK_SECONDS = 10
CACHED_MAX = 1000


@define(eq=False)
class _Request:
    update: Update[Any]
    future: Future[Any]


class Storage:
    """Requests that arrive during a transaction share the next one, so they never conflict."""

    def __init__(self, context: Context) -> None:
        self._context, self._runtime = context, context.runtime
        self._waiting: dict[str, list[_Request]] = {}
        self._cached: dict[str, Item] = {}
        self._leases: dict[int, tuple[int, float]] = {}
        """By their TTL: leases that are never renewed, and the times until which they last."""
        self._origin: float | None = None
        self._compared_at: float | None = None

    @classmethod
    def of(cls, context: Context) -> Storage:
        shared = context.state.shared(cls)
        return shared.get(None) or shared.setdefault(None, cls(context))

    async def update(self, name: str, update: Update[T]) -> T:
        """Apply ``update`` to the state atomically, and return its result.  Raises UringError."""
        request, is_first = _Request(update, self._runtime.future()), name not in self._waiting
        self._waiting.setdefault(name, []).append(request)
        if is_first:
            self._runtime.spawn(self._serve(name))
        return await request.future

    async def is_paused(self, name: str) -> bool:
        item = await self._context.calls.get(PREFIX + name, detail=True)
        self._remember(name, item)
        now = self._now()
        return (State.of(item) or State()).as_of(now).paused_until > now

    async def _serve(self, name: str) -> None:
        try:
            while batch := [each for each in self._waiting[name] if not each.future.done()]:
                self._waiting[name].clear()
                try:
                    await self._apply(name, batch)
                except Exception as error:  # the other requests would wait for the same timeout
                    for each in (*batch, *self._waiting[name]):
                        if not each.future.done():
                            each.future.set_exception(copy(error))
        finally:
            del self._waiting[name]

    async def _apply(self, name: str, batch: list[_Request]) -> None:
        await self._compare_clocks()
        key, is_read = PREFIX + name, False
        for calls in self._context.calls._tries(f"the rate limit {name!r}"):
            item, now = self._cached.get(name), self._now()
            stored = State.of(item) or State()
            state, results = stored.as_of(now), {}
            for each in batch:
                if not each.future.done():  # it was not cancelled
                    state, results[each] = each.update(state, now)
            if state != stored:
                is_done = await self._write(calls, name, item, replace(state, written=now))
            elif not (is_done := is_read):  # a refusal must not rest on a stale copy
                self._remember(name, await calls.get(key, detail=True))
            if is_done:
                for each, result in results.items():
                    resolve(each.future, result)
                return
            is_read = True

    async def _write(self, calls: KeyCalls, name: str, read: Item | None, state: State) -> bool:
        key, value = PREFIX + name, state.encode()
        lease = await self._lease(calls, state.idle_from - state.written)
        is_same = compare(key, "revision", 0 if read is None else read.revision)
        try:
            done = await calls.txn([is_same], [put_op(key, value, lease)], [get_op(key)])
        except Conflict:  # somebody has revoked the lease, or this is another cluster
            self._leases.clear()
            return False
        self._remember(
            name, Item(key, value, 0, done.revision) if done.succeeded else done.results[0]
        )
        return done.succeeded

    def _remember(self, name: str, item: Item | None) -> None:
        self._cached.pop(name, None)
        if item is not None:
            self._cached[name] = item
        if len(self._cached) > CACHED_MAX:
            del self._cached[next(iter(self._cached))]

    async def _lease(self, calls: KeyCalls, seconds: float) -> int:
        """Return a lease that outlasts ``seconds``, and then deletes the idle key."""
        needed, now = max(0.0, seconds) + IDLE_SECONDS, self._runtime.seconds()
        ttl = 2 ** math.ceil(math.log2(needed) + 1)
        if ttl > TTL_SECONDS_MAX:
            return 0
        lease, valid_until = self._leases.get(ttl, (0, -math.inf))
        if valid_until < now + needed:
            lease = await calls.grant(ttl)
            self._leases[ttl] = lease, now + ttl
        return lease

    # -- the clock -------------------------------------------------------------------------------

    async def _compare_clocks(self) -> None:
        """Read the cluster's time at first, and again while the own clock differs from it."""
        last, now = self._compared_at, self._runtime.seconds()
        if last is None or (now > last + RECHECK_SECONDS and self._correction()):
            self._origin, self._compared_at = await read_origin(self._context), now

    def _correction(self) -> float:
        if self._origin is None:
            return 0
        behind = self._origin + self._runtime.seconds() - self._runtime.wall_time()
        is_wrong = abs(behind) > CLOCK_ERROR_SECONDS_MAX and not trusts_own_clock(self._context)
        return behind if is_wrong else 0

    def _now(self) -> float:
        return self._runtime.wall_time() + self._correction()
