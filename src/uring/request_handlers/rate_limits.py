"""Takes from or pauses a rate limit for a REST client, which waits like a Python caller."""

from collections.abc import Iterator
from typing import Annotated

from msgspec import Meta

from uring.core.auth.permissions import Permission
from uring.core.engine.interface import Engine
from uring.core.engine.requests import ATTEMPTS, read, write
from uring.core.keyspace.commands import Grant, Range
from uring.core.rate_limits.arguments import (
    call_interval,
    check_duration,
    check_limit_name,
    limited_call,
)
from uring.core.rate_limits.queue import Queue
from uring.core.rate_limits.storage import Storage, StoredKey
from uring.core.recipes.rate_limits import PREFIX
from uring.core.recipes.transactions import Transaction
from uring.errors import Overloaded
from uring.request_handlers import kv
from uring.request_handlers.arguments import Arguments
from uring.request_handlers.encoding.values import key_name
from uring.request_handlers.recipe_transactions import as_command
from uring.utils.runtime.base import Runtime

WAIT_SECONDS_MAX = 60


class Acquire(Arguments, frozen=True):
    rate: float
    per: float = 1
    burst: int = 1
    cost: int = 1
    wait: Annotated[float, Meta(ge=0, le=WAIT_SECONDS_MAX)] = 0


class Pause(Arguments, frozen=True):
    seconds: float


class RateLimits(Storage[Engine]):
    """The rate limits that the requests with one token are using."""

    def __init__(self, engine: Engine, runtime: Runtime) -> None:
        super().__init__(runtime)
        self._engine = engine
        self._queues: dict[str, Queue] = {}

    async def acquire(self, name: str, given: Acquire) -> None:
        """Wait until the limit allows the call, or raise RateLimited."""
        interval = call_interval(given.rate, given.per, given.burst)
        call = limited_call(given.cost, given.burst, interval)
        self._require_access(name)
        if name not in self._queues:
            self._queues[name] = Queue(self._runtime, self, name, self._queues)
        await self._queues[name].acquire(call, given.wait)

    async def pause(self, name: str, given: Pause) -> None:
        seconds = check_duration("seconds", given.seconds, 0)
        self._require_access(name)
        await self.update(name, lambda state, now: (state.pause(now.wall + seconds), None))

    def _require_access(self, name: str) -> None:
        """Check this first, because a write is preceded by the grant of a lease."""
        key = key_name(PREFIX + check_limit_name(name))
        self._engine.require(Permission("write", ((key, b""),)))

    def _tries(self, subject: str) -> Iterator[Engine]:
        yield from [self._engine] * ATTEMPTS
        raise Overloaded(f"{subject} is changing too often; try again later")

    async def _look(self, calls: Engine, key: str) -> StoredKey:
        (result,) = await read(calls, Range(key_name(key)))
        return _stored_key(result)

    async def _commit(self, calls: Engine, txn: Transaction) -> tuple[bool, StoredKey]:
        (result,) = await write(calls, as_command(txn))
        return result.succeeded, _stored_key(result.results[0])

    async def _grant(self, calls: Engine, ttl: int) -> int:
        (lease,) = await write(calls, Grant(ttl * 1000))
        return int(lease.id)


def _stored_key(result: object) -> StoredKey:
    item = kv.found(result)
    return StoredKey() if item is None else StoredKey(item.value, item.version)
