"""Batches the writes of many runs into a few transactions, since runs are often due together."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from copy import copy
from typing import Any, NamedTuple

from attrs import define

from uring.client.errors import is_transient, parsing
from uring.client.key_calls import KeyCalls
from uring.client.problems import LapsingProblem
from uring.client.results import Item, parse_item
from uring.client.transactions import get_op, holds
from uring.client.transport.commands import Command
from uring.client.transport.json_text import Encode, encode, encode_trusted
from uring.client.transport.requests import Answer
from uring.errors import DiskFull, Unavailable, UringError
from uring.utils.runtime.base import Condition, Future, Runtime, Task, resolve

OPERATIONS_MAX = 128
"""The maximum number of comparisons, and of operations, in a uring or etcd transaction."""
CHARACTERS_MAX = 1 << 18
"""The maximum total length of a batch's values, which keeps it within etcd's request limit."""
LINGER_SECONDS = 0.005
"""How long to wait after a transaction, so that further writes can join the next batch."""
_CLOSED = "the client was closed"


class Outcome(NamedTuple):
    revision: int
    """The revision of the write, or 0 if a comparison failed."""
    found: dict[str, Item]
    """The keys that the write has read, by name.  If a comparison failed, these are the compared
    keys instead.  Keys that do not exist are left out.
    """

    def holds(self, comparisons: Sequence[dict[str, Any]]) -> bool:
        """Return whether ``comparisons`` hold for the keys that a failed write has read back."""
        return all(holds(each, self.found.get(each["key"])) for each in comparisons)


@define(eq=False)
class _Write:
    name: str
    comparisons: Sequence[dict[str, Any]]
    changes: Sequence[dict[str, Any]]
    once: bool
    result: Future[Outcome | BaseException]


def _stores(changes: Sequence[dict[str, Any]]) -> bool:
    return any("Put" in each for each in changes)


class RepeatableCalls(KeyCalls):
    """Sends no idempotency keys, for each of which the nodes would store all results."""

    async def _write(
        self, name: str, fields: dict[str, Any], repeatable: bool = False, encode: Encode = encode
    ) -> Answer:
        return await self._run(Command(name, fields, repeatable, encode=encode))


class Writer:
    """Sends one transaction at a time, and collects new writes for the next transaction."""

    def __init__(
        self, calls: KeyCalls, runtime: Runtime, no_space: LapsingProblem | None = None
    ) -> None:
        self._calls = calls
        self._runtime = runtime
        self._no_space = no_space
        self._repeatable_calls = RepeatableCalls(calls._transport, calls._limits)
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
        """Apply ``changes`` to the keys of one schedule if ``comparisons`` hold.

        The comparisons must test revisions for equality.  Normally they no longer hold once the
        changes are applied, which makes the request safe to retry.  If they would still hold, pass
        ``once=True`` to send an idempotency key.  Raises UringError if the request fails.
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
        operations = 0
        characters = 0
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
        except DiskFull as error:
            if self._no_space is not None:
                self._no_space.report(f"cannot start or record runs: {error}")
            self._end([each for each in batch if _stores(each.changes)] or batch, error)
            return  # deletes still work
        except UringError as error:
            if is_transient(error):
                raise
            if len(batch) == 1:
                self._end(batch, error)
                return
            for write in batch:  # the refusal may concern only one of them
                await self._send([write])
            return
        if self._no_space is not None and _stores(changes):
            self._no_space.resolve()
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
