"""Reads and writes the state of rate limits, sending one transaction at a time for each limit."""

import math
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Sequence
from copy import copy
from typing import Any, NamedTuple

from attrs import define
from msgspec.structs import replace

from uring.core.recipes.argument_checks import TTL_SECONDS_MAX
from uring.core.recipes.rate_limits import PREFIX, State
from uring.core.recipes.transactions import Transaction, compare, get_op, put_op
from uring.core.recipes.values import Value, from_json
from uring.errors import Conflict
from uring.utils.runtime.base import Future, Runtime, resolve
from uring.utils.runtime.single_flight import SingleFlight

type Update[T] = Callable[[State, "Now"], tuple[State, T]]
"""A function that returns the new state and a result.  It may be retried, so it must be pure."""

IDLE_SECONDS = 4
"""The minimum time that a rate limit's key is kept after its state is no longer needed.  This
margin means that a busy limit rarely needs a new lease.
"""
SHARING_SECONDS = 1.0
"""How long a limit waits for the lease or the time that another limit has asked for."""
CACHED_MAX = 1000
OVERTAKING_MAX = 16
"""How many reservations other processes can make between a read and a write without a conflict."""


class Now(NamedTuple):
    wall: float
    monotonic: float

    def to_wall(self, monotonic: float) -> float:
        return self.wall + (monotonic - self.monotonic)

    def to_monotonic(self, wall: float) -> float:
        return self.monotonic + (wall - self.wall)


class StoredKey(NamedTuple):
    """The value and version of a rate limit's key.  The version is 0 if the key does not exist."""

    value: Value = ""
    version: int = 0

    @classmethod
    def parse(cls, found: Any) -> StoredKey:
        return cls(from_json(found["value"]), int(found["version"])) if found else cls()


class _Plan(NamedTuple):
    state: State | None
    """The state to store, or None if the updates change nothing."""
    results: list[Any]


@define(eq=False)
class _Request:
    update: Update[Any]
    future: Future[Any]


class Storage[Calls](ABC):
    """A client's or a node's access to the stored state of rate limits.

    Updates that arrive while a transaction is in flight are batched into the next transaction, so
    they never conflict with each other.  A subclass makes the requests, through its ``Calls``.
    """

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self._waiting: dict[str, list[_Request]] = {}
        self._cached: dict[str, StoredKey] = {}
        self._leases: dict[int, tuple[int, float]] = {}
        """Maps a TTL to a shared lease's ID and expiry time.  These leases are never renewed."""
        self._shared_requests = SingleFlight(runtime)

    @abstractmethod
    def _tries(self, subject: str) -> Iterator[Calls]:
        """Yield the calls for each attempt of a compare-and-swap loop, and finally raise."""

    @abstractmethod
    async def _look(self, calls: Calls, key: str) -> StoredKey: ...

    @abstractmethod
    async def _commit(self, calls: Calls, txn: Transaction) -> tuple[bool, StoredKey]:
        """Return whether ``txn`` has succeeded, and the key that its only operation has found."""

    @abstractmethod
    async def _grant(self, calls: Calls, ttl: int) -> int: ...

    async def _check_clock(self) -> None:
        """Prepare for :meth:`_now`, if this process's clock cannot simply be trusted."""
        return

    def _now(self) -> Now:
        return Now(self._runtime.wall_time(), self._runtime.seconds())

    async def update[T](self, name: str, update: Update[T]) -> T:
        """Atomically apply ``update`` to the state of the limit ``name``, and return its result.

        Raises UringError if the request fails.
        """
        request = _Request(update, self._runtime.future())
        is_first = name not in self._waiting
        self._waiting.setdefault(name, []).append(request)
        if is_first:
            self._runtime.spawn(self._serve(name))
        result: T = await request.future
        return result

    async def is_paused(self, name: str) -> bool:
        key = await self._read(next(self._tries(name)), name)
        now = self._now().wall
        return (State.decode(key.value) or State()).as_of(now).paused_until > now

    async def _serve(self, name: str) -> None:
        try:
            while batch := [each for each in self._waiting[name] if not each.future.done()]:
                self._waiting[name].clear()
                try:
                    await self._apply(name, batch)
                # Fail all queued updates, which would hit the same timeout.
                except Exception as error:
                    for each in (*batch, *self._waiting[name]):
                        if not each.future.done():
                            each.future.set_exception(copy(error))
        finally:
            del self._waiting[name]

    async def _apply(self, name: str, batch: list[_Request]) -> None:
        await self._check_clock()
        is_read = False
        for calls in self._tries(f"the rate limit {name!r}"):
            # Skip the requests that were cancelled.
            batch = [each for each in batch if not each.future.done()]
            key = self._cached.get(name, StoredKey())
            now = self._now()
            plans = _plan(key, [each.update for each in batch], now)
            done: _Plan | None = None
            if plans[0].state is not None:
                done = await self._write(calls, name, key, plans, now)
            elif is_read:
                done = plans[0]
            # Nothing would be written, as for a refused call.  Refresh the cached state first,
            # because it may be stale.
            else:
                await self._read(calls, name)
            if done is not None:
                for each, result in zip(batch, done.results, strict=True):
                    resolve(each.future, result)
                return
            is_read = True

    async def _read(self, calls: Calls, name: str) -> StoredKey:
        key = await self._look(calls, PREFIX + name)
        self._remember(name, key)
        return key

    async def _write(
        self, calls: Calls, name: str, read: StoredKey, plans: list[_Plan], now: Now
    ) -> _Plan | None:
        """Write the planned state.  Return the plan that took effect, or None after a conflict.

        ``plans`` has one plan for each version of the key at which the write may succeed.
        """
        key = PREFIX + name
        state = plans[0].state
        end = read.version + len(plans)
        assert state is not None
        lease = await self._lease(calls, state.at_version(end).idle_from - now.wall)
        conditions = [compare(key, "version", end, "<")]
        if read.version:
            conditions.append(compare(key, "version", read.version - 1, ">"))
            conditions.append(compare(key, "value", read.value))
        value = state.encode()
        txn = Transaction(conditions, [put_op(key, value, lease)], [get_op(key)])
        try:
            succeeded, found = await self._commit(calls, txn)
        except Conflict:  # the cached lease was revoked, or belongs to another cluster
            self._leases.clear()
            return None
        self._remember(name, StoredKey(value, found.version + 1) if succeeded else found)
        return plans[found.version - read.version] if succeeded else None

    def _remember(self, name: str, key: StoredKey) -> None:
        self._cached.pop(name, None)
        if key.version:
            self._cached[name] = key
        if len(self._cached) > CACHED_MAX:
            del self._cached[next(iter(self._cached))]

    async def _lease(self, calls: Calls, seconds: float) -> int:
        """Return a lease that lasts longer than ``seconds``, or 0 if that would be too long.

        The limit's key is attached to the lease, so the key is deleted once the limit is idle.
        """
        needed = max(0.0, seconds) + IDLE_SECONDS
        now = self._runtime.seconds()
        ttl = 2 ** math.ceil(math.log2(needed) + 1)
        if ttl > TTL_SECONDS_MAX:
            return 0

        def is_needed() -> bool:
            return ttl not in self._leases or self._leases[ttl][1] < now + needed

        async def grant() -> None:
            self._leases[ttl] = await self._grant(calls, ttl), now + ttl

        while is_needed():  # a conflict may drop the new lease before this caller continues
            await self._shared_requests.run(ttl, is_needed, grant, SHARING_SECONDS)
        return self._leases[ttl][0]


def _plan(key: StoredKey, updates: Sequence[Update[Any]], now: Now) -> list[_Plan]:
    """Apply ``updates`` to the state in ``key``, and return one plan per acceptable key version.

    The first plan is for the version that was read.  Other processes may increase the version by
    reserving calls before our write arrives.  So further plans cover the following versions, for as
    long as they would store the same value.
    """
    stored = State.decode(key.value) or State()

    def plan(version: int) -> _Plan:
        before = stored.at_version(version)
        state = before.as_of(now.wall)
        results = []
        for update in updates:
            state, result = update(state, now)
            results.append(result)
        return _Plan(None if state == before else state.for_version(version + 1), results)

    state, results = plan(key.version)
    if state is None:
        return [_Plan(None, results)]
    new = stored if state.is_like(stored) else replace(state, written=now.wall)
    plans = [_Plan(new, results)]
    for version in range(key.version + 1, key.version + 1 + OVERTAKING_MAX) if key.version else ():
        later = plan(version)
        if later.state is None or not later.state.is_like(state):
            break
        plans.append(_Plan(new, later.results))
    return plans
