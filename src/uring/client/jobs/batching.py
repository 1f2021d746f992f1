"""Sends a worker's steps to the cluster, many in one transaction.

A step is a claim, a release, or another small change.  Any request can be lost or delivered twice,
so each step has conditions that no longer hold once it is applied.  It stays pending until it has
succeeded, or one of its own conditions has failed.
"""

from collections.abc import Callable, Iterable, Sequence
from itertools import islice
from typing import Any

from uring.client.calls.keys import KeyCalls, raw_txn
from uring.client.errors import RETRY_SECONDS, is_transient, parsing
from uring.client.jobs.session import JobSession
from uring.client.results import Item
from uring.client.transport.commands import Command
from uring.client.transport.json_text import Encode, encode, encode_trusted
from uring.client.transport.requests import Answer
from uring.core.recipes.jobs.timer_store import CHARACTERS_MAX
from uring.core.recipes.transactions import get_op, holds
from uring.core.recipes.values import key_from_json
from uring.errors import DiskFull, UringError
from uring.utils.runtime.base import Condition

type Operations = Sequence[dict[str, Any]]
type Found = dict[str, Item]
OPERATIONS_MAX = 128
"""The maximum number of comparisons, and of operations, in a uring or etcd transaction."""
CANDIDATES_MAX = 4 * OPERATIONS_MAX
"""How many of the oldest steps are considered for a transaction, however many are pending."""
SHARED_CONDITIONS = 2
"""The number of conditions that all claims of timers have in common: the worker is registered, and
the timer set is not paused.  A transaction includes each of them only once."""
LINGER_SECONDS = 0.005
"""How long a worker waits for the jobs that it has just started, to batch their results.

Without this wait, short jobs split into two groups that alternate, which doubles the number of
transactions.
"""


class Step:
    name: str
    """The timer or schedule to change.  A transaction has at most one step per name."""
    conditions: Operations = ()
    operations: Operations = ()
    shared_conditions = 0
    characters = 0
    """The total length of the values that this step stores."""
    reads: Sequence[str] = ()
    """The keys to read for :meth:`on_conflict`, in addition to the keys in ``conditions``."""
    can_wait = False
    """If True, no job depends on this step, so it can be delayed briefly to share a transaction."""
    once = False
    """If True, the conditions still hold after the step, so it is sent with an idempotency key."""

    def plan(self) -> bool:
        """Set the conditions and operations, or return False if there is nothing left to do."""
        return True

    def on_success(self, revision: int, results: Sequence[Any]) -> None:
        """Called after the step was applied.

        For each operation, ``results`` has the key's JSON item from before that operation.
        """

    def on_conflict(self, found: Found) -> bool:
        """Handle the failure of a condition, and return whether to try again."""
        return False

    def on_error(self, error: Exception) -> None:
        """Handle an error that ends this step.  By default, it stops the whole worker."""
        raise error

    def on_full_cluster(self) -> None:
        """Called when the cluster is out of space, so that the step stores as little as it can."""

    def on_end(self) -> None:
        """Called once, whether the step has succeeded or not."""


def all_hold(conditions: Operations, found: Found) -> bool:
    return all(holds(each, found.get(key_from_json(each["key"]))) for each in conditions)


class RepeatableCalls(KeyCalls):
    """Key calls that are sent without an idempotency key.

    The nodes store the results of every request that has an idempotency key.  That is wasted on
    transactions that are already safe to retry.
    """

    async def _write(
        self, name: str, fields: dict[str, Any], repeatable: bool = False, encode: Encode = encode
    ) -> Answer:
        return await self._run(Command(name, fields, repeatable, encode=encode))


class Exchange:
    """The queue of a worker's pending steps, which it sends in batched transactions.

    ``on_news`` is called when a step is added, and after each :meth:`send`.
    """

    def __init__(self, session: JobSession, on_news: Callable[[], None]) -> None:
        self.pending: dict[Step, None] = {}
        self.failing_since: float | None = None
        self._session = session
        self._runtime = session.runtime
        self._calls = RepeatableCalls(session.calls._transport, session.calls._limits)
        self._on_news = on_news
        self._refused: dict[Step, None] = {}
        """The pending steps that the cluster has no space for.  They take turns to try again."""
        self._retry_at = 0.0
        self._added = Condition(self._runtime)

    def add(self, step: Step) -> None:
        self.pending[step] = None
        if self._session.error is not None:
            self._end(step)
        self._on_news()
        if self._refused:
            self._added.notify()

    def abandon(self) -> None:
        while self.pending:
            self._end(next(iter(self.pending)))

    def _end(self, step: Step) -> None:
        if step in self.pending:  # closing the session may have ended the step already
            del self.pending[step]
            self._refused.pop(step, None)
            step.on_end()

    async def send(self) -> None:
        """Send the oldest steps in one transaction.  After a transient error, pause briefly."""
        try:
            if self._refused:
                await self._retry_refused()
            await self._send_batch()
        except UringError as error:
            if not is_transient(error):
                raise
            self._runtime.log.info("the timers wait: {error}", error=error)
            self._set_failing(bool(self.pending))
            await self._runtime.sleep(RETRY_SECONDS)
        else:
            self._set_failing(bool(self._refused))
        self._on_news()

    def _set_failing(self, is_failing: bool) -> None:
        if not is_failing:
            self.failing_since = None
        elif self.failing_since is None:
            self.failing_since = self._runtime.seconds()

    async def _send_batch(self) -> None:
        batch = self._next_batch(each for each in self.pending if each not in self._refused)
        try:
            await self._send(batch)
        except DiskFull:
            for step in self.pending:
                step.on_full_cluster()
            await self._send_in_full_cluster(self._next_batch(filter(self._is_pending, batch)))

    def _is_pending(self, step: Step) -> bool:
        return step in self.pending

    async def _send_in_full_cluster(self, batch: Sequence[Step]) -> None:
        """Send the steps that the cluster accepts, and set the others aside."""
        try:
            await self._send(batch)
        except DiskFull as error:
            for step in filter(self._is_pending, batch):
                if len(batch) > 1:
                    await self._send_in_full_cluster([step])
                else:
                    self._session.no_space.report(f"cannot start or record runs: {error}")
                    self._set_aside(step, error)

    def _set_aside(self, step: Step, error: DiskFull) -> None:
        self._refused.pop(step, None)
        self._refused[step] = None
        self._retry_at = self._runtime.seconds() + RETRY_SECONDS

    async def _retry_refused(self) -> None:
        """Retry one refused step when that is due, unless other steps can be sent before then."""

        def has_other_steps() -> bool:
            return len(self.pending) > len(self._refused)

        pause = self._retry_at - self._runtime.seconds()
        if pause <= 0 or not await self._added.until(has_other_steps, pause):
            await self._send_in_full_cluster(self._next_batch(self._refused)[:1])

    def _next_batch(self, steps: Iterable[Step]) -> list[Step]:
        batch: dict[str, Step] = {}
        reads = SHARED_CONDITIONS
        operations = 0
        characters = 0
        for step in list(islice(steps, CANDIDATES_MAX)):
            if step.name in batch:
                continue
            if not step.plan():
                self._end(step)
                continue
            reads += len(step.conditions) - step.shared_conditions + len(step.reads)
            operations += len(step.operations)
            characters += step.characters
            if batch and (max(reads, operations) > OPERATIONS_MAX or characters > CHARACTERS_MAX):
                break
            batch[step.name] = step
        return list(batch.values())

    async def _send(self, batch: Sequence[Step]) -> None:
        if not batch:
            return
        conditions = list({id(it): it for step in batch for it in step.conditions}.values())
        operations = [each for step in batch for each in step.operations]
        calls = self._session.calls if any(step.once for step in batch) else self._calls
        try:
            done = await raw_txn(calls, conditions, operations, (), True, encode_trusted)
            with parsing(done, "the result of a transaction"):
                revision = int(done["revision"]) if done["succeeded"] else 0
                results = done["results"]
            found = {} if revision else await self._read_conflicts(batch, conditions)
        except UringError as error:
            if is_transient(error):
                raise
            await self._isolate_refusal(batch, error)
            return
        if revision:
            self._succeed(batch, revision, results)
            return
        # A step that failed only because of another step in the batch stays pending.
        for step in batch:
            if not all_hold(step.conditions, found) and not step.on_conflict(found):
                self._end(step)

    async def _isolate_refusal(self, batch: Sequence[Step], error: UringError) -> None:
        if len(batch) == 1:
            batch[0].on_error(error)
            self._end(batch[0])
            return
        # Send each step alone, because only one of them, or their total size, may be the problem.
        for step in batch:
            await self._send([step])

    def _succeed(self, batch: Sequence[Step], revision: int, results: Sequence[Any]) -> None:
        start = 0
        for step in batch:
            end = start + len(step.operations)
            self._refused.pop(step, None)
            if step.characters and not self._refused:
                self._session.no_space.resolve()
            step.on_success(revision, results[start:end])
            self._end(step)
            start = end

    async def _read_conflicts(self, batch: Sequence[Step], conditions: Operations) -> Found:
        """Read the keys of a failed transaction.

        The transaction's else branch could read those keys, but every node would have to validate
        that branch each time, and conflicts are rare.
        """
        keys = [key_from_json(each["key"]) for each in conditions]
        keys += [key for step in batch for key in step.reads]
        read = await self._calls.txn(then=[get_op(key) for key in keys], repeatable=True)
        return {item.key: item for item in read.results if item is not None}
