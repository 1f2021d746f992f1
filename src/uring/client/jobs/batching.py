"""Sends the writes of many runs in few transactions, because many are due at the same time."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from copy import copy
from typing import Any, NamedTuple

from attrs import define

from uring.client.errors import is_transient, parsing
from uring.client.key_calls import KeyCalls
from uring.client.results import Item, parse_item
from uring.client.transactions import get_op, holds
from uring.client.transport.commands import Command
from uring.client.transport.json_text import Encode, encode, encode_trusted
from uring.client.transport.requests import Answer
from uring.errors import Unavailable, UringError
from uring.runtime.base import Condition, Future, Runtime, Task, resolve

OPERATIONS_MAX = 128
"""The comparisons, and the changes, that a transaction can have at our nodes and in etcd."""
CHARACTERS_MAX = 1 << 18
"""The length of all values, which is then within etcd's limit for a request."""
LINGER_SECONDS = 0.005
"""The longest wait for the writes that follow from a transaction."""
_CLOSED = "the client was closed"


class Outcome(NamedTuple):
    revision: int
    """The revision of the changes; 0 if a comparison has failed."""
    found: dict[str, Item]
    """The existing keys among those that were read, or after a failure were compared."""

    def holds(self, comparisons: Sequence[dict[str, Any]]) -> bool:
        """Tell after a failure whether these comparisons have held."""
        return all(holds(each, self.found.get(each["key"])) for each in comparisons)


@define(eq=False)
class _Write:
    name: str
    comparisons: Sequence[dict[str, Any]]
    changes: Sequence[dict[str, Any]]
    once: bool
    result: Future[Outcome | BaseException]


class _RepeatableCalls(KeyCalls):
    """Sends no idempotency keys, for each of which the nodes would store all results."""

    async def _write(
        self, name: str, fields: dict[str, Any], repeatable: bool = False, encode: Encode = encode
    ) -> Answer:
        return await self._run(Command(name, fields, repeatable, encode=encode))


class Writer:
    """Has one transaction under way at a time; the writes that come meanwhile share the next."""

    def __init__(self, calls: KeyCalls, runtime: Runtime) -> None:
        self._calls, self._runtime = calls, runtime
        self._repeatable_calls = _RepeatableCalls(calls._transport, calls._limits)
        self._waiting: dict[_Write, None] = {}
        self._sending: Task[None] | None = None
        self._is_closed = False
        self._expected = 0
        """The number of writes that were waiting when the last transaction succeeded."""
        self._filled = Condition(runtime)

    async def write(
        self,
        name: str,
        comparisons: Sequence[dict[str, Any]],
        changes: Sequence[dict[str, Any]],
        once: bool = False,
    ) -> Outcome:
        """Change keys of one schedule or timer if the comparisons hold.  Raises UringError.

        They must compare revisions for equality.  Unless they fail after the changes, so that a
        request can be repeated, it needs an idempotency key: ``once``.
        """
        if self._is_closed:
            raise Unavailable(_CLOSED)
        own = _Write(name, comparisons, changes, once, self._runtime.future())
        self._waiting[own] = None
        if self._sending is None:
            self._sending = self._runtime.start(self._send_all())
        elif len(self._waiting) == self._expected:
            self._filled.notify()
        try:
            result = await own.result
        finally:
            self._waiting.pop(own, None)
        if isinstance(result, BaseException):
            raise copy(result) from result.__cause__  # each has its own traceback
        return result

    def close(self) -> None:
        self._is_closed = True
        if self._sending is not None:
            self._sending.cancel()
        self._end(self._waiting, Unavailable(_CLOSED))

    async def _send_all(self) -> None:
        await self._runtime.sleep(0)  # others that are ready add their writes
        while self._waiting:
            self._expected = 0
            try:
                await self._send(self._next_batch())
            except self._runtime.Cancelled:
                raise
            except Exception as error:  # the other writes would only wait for the same timeout
                self._end(self._waiting, error)
            await self._linger()
        self._sending = None  # in asyncio, the task counts as done only later

    async def _linger(self) -> None:
        """Wait a moment for the results of the jobs that were just claimed.

        Otherwise, short jobs form two groups that take turns, with twice as many transactions.
        """
        await self._filled.until(lambda: len(self._waiting) >= self._expected, LINGER_SECONDS)

    def _next_batch(self) -> list[_Write]:
        batch: dict[str, _Write] = {}  # a transaction cannot change a key twice
        operations = characters = 0
        for each in self._waiting:
            operations += max(len(each.comparisons), len(each.changes))
            characters += sum(len(it["Put"]["store"]) for it in each.changes if "Put" in it)
            if batch and (operations > OPERATIONS_MAX or characters > CHARACTERS_MAX):
                break
            batch.setdefault(each.name, each)
        return list(batch.values())

    async def _send(self, batch: list[_Write]) -> None:
        """End the writes of ``batch``, but for those that have failed only because of others."""
        distinct = {tuple(it.values()): it for write in batch for it in write.comparisons}
        comparisons = list(distinct.values())
        changes = [each for write in batch for each in write.changes]
        calls = self._calls if any(each.once for each in batch) else self._repeatable_calls
        try:
            outcome = await self._transact(calls, comparisons, changes)
        except UringError as error:
            if is_transient(error):
                raise
            if len(batch) == 1:
                self._end(batch, error)
                return
            for write in batch:  # the refusal may concern only one of them
                await self._send([write])
            return
        if outcome.revision:
            self._expected = len(self._waiting)
        else:
            batch = [each for each in batch if not outcome.holds(each.comparisons)]
        self._end(batch, outcome)

    async def _transact(
        self,
        calls: KeyCalls,
        comparisons: Sequence[dict[str, Any]],
        changes: Sequence[dict[str, Any]],
    ) -> Outcome:
        """Failures are rare, so the reads for them are not in a branch, which all nodes check."""
        done = await calls._txn(comparisons, changes, (), repeatable=True, encode=encode_trusted)
        with parsing(done, "the result of a transaction"):
            if done["succeeded"]:
                asked = zip(changes, done["results"], strict=True)
                items = [parse_item(item) for each, item in asked if item and "Get" in each]
                return Outcome(int(done["revision"]), {item.key: item for item in items})
        reads = [get_op(each["key"]) for each in comparisons]
        read = await self._repeatable_calls.txn(then=reads, repeatable=True)
        return Outcome(0, {item.key: item for item in read.results if item is not None})

    def _end(self, writes: Iterable[_Write], result: Outcome | BaseException) -> None:
        ended = list(writes)
        for each in ended:
            self._waiting.pop(each, None)
        for each in ended:  # in Twisted, the waiter continues within this call
            resolve(each.result, result)
