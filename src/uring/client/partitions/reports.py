"""The report of a worker, by which ``uring doctor`` finds partitions that it does not work on."""

from __future__ import annotations

from typing import Any

import msgspec
from attrs import define, field

from uring.client.key_calls import KeyCalls
from uring.client.keyspace import put_op
from uring.client.runtime.base import Cancellable, Runtime
from uring.errors import UringError

DELAY_SECONDS = 1.0
"""Changes within this time are stored together, after the work on new partitions has begun."""
FAILING_MAX = 100
"""The most partitions that a report names."""


@define(eq=False)
class Report:
    """The key ``reports/ID`` of one worker, which is attached to its lease."""

    _calls: KeyCalls
    _runtime: Runtime
    _key: str
    _lease: int
    _seen: int = field(default=0, init=False)
    """The token of the newest partition that the worker has received."""
    _failing: set[int] = field(factory=set, init=False)
    """The partitions whose work fails again and again."""
    _storing: Cancellable | None = field(default=None, init=False)
    _is_closed: bool = field(default=False, init=False)

    def put_op(self) -> dict[str, Any]:
        """Return the operation that stores the report."""
        value = {"seen": self._seen, "failing": sorted(self._failing)[:FAILING_MAX]}
        return put_op(self._key, msgspec.json.encode(value).decode(), self._lease)

    def received(self, token: int) -> None:
        if token > self._seen:
            self._seen = token
            self._store_soon()

    def set_failing(self, number: int, is_failing: bool) -> None:
        if is_failing != (number in self._failing):
            self._failing ^= {number}
            self._store_soon()

    def close(self) -> None:
        self._is_closed = True
        if self._storing is not None:
            self._storing.cancel()

    def _store_soon(self) -> None:
        if self._storing is None and not self._is_closed:
            self._storing = self._runtime.spawn(self._store())

    async def _store(self) -> None:
        stored = None
        while stored != self.put_op():
            await self._runtime.sleep(DELAY_SECONDS)
            put = self.put_op()
            try:
                await self._calls.txn(then=[put], repeatable=True)
                stored = put
            except UringError as error:
                self._runtime.log.info("the report of a worker is not stored: {error}", error=error)
        self._storing = None
