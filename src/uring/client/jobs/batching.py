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
    """The items that the write read, by key.  If a comparison failed, this holds the current items
    of the compared keys instead.  Keys that do not exist are left out."""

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
    """Key calls that are sent without an idempotency key.

    The nodes store the results of every request that has an idempotency key.  That is wasted on
    transactions that are already safe to retry.
    """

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
            # Copied, so each caller gets its own traceback.
            raise copy(result) from result.__cause__
        return result

    def close(self) -> None:
        self._is_closed = True
        if self._sending is not None:
            self._sending.cancel()
        self._end(self._waiting, Unavailable(_CLOSED))

    async def _send_all(self) -> None:
        await self._runtime.sleep(0)  # let other tasks add their writes to the first batch
        while self._waiting:
            self._expected = 0
            try:
                await self._send(self._next_batch())
            except self._runtime.Cancelled:
                raise
            except Exception as error:  # fail all queued writes, which would hit the same timeout
                self._end(self._waiting, error)
            await self._linger()
        self._sending = None  # reset here, because asyncio marks the task as done only later

    async def _linger(self) -> None:
        """Wait briefly, so that the results of jobs that were just claimed join the next batch.

        Without this wait, short jobs split into two groups that alternate, which doubles the number
        of transactions.
        """
        await self._filled.until(lambda: len(self._waiting) >= self._expected, LINGER_SECONDS)

    def _next_batch(self) -> list[_Write]:
        # One write per schedule, because a transaction cannot change a key twice.
        batch: dict[str, _Write] = {}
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
        """Send ``batch`` in one transaction, and pass the result to each write's caller.

        A write that failed only because of another write in the batch stays queued for a retry.
        """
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
            return  # delete-only writes stay queued, because a full cluster accepts them
        except UringError as error:
            if is_transient(error):
                raise
            if len(batch) == 1:
                self._end(batch, error)
                return
            for write in batch:  # send each write alone, because only one may have been rejected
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
        """Run the transaction.  If a comparison fails, read the compared keys in a second request.

        The transaction's else branch could read those keys, but every node would have to validate
        that branch each time, and comparisons rarely fail.
        """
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
        # Resolve in a second loop, because with Twisted the caller resumes inside resolve().
        for each in ended:
            resolve(each.result, result)
