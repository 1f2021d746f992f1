"""Lets each schedule await its own writes, while runs that are due together share transactions."""

from collections.abc import Callable, Sequence
from copy import copy
from typing import Any, NamedTuple

from attrs import evolve

from uring.client.errors import RETRY_SECONDS, is_transient
from uring.client.jobs.batching import LINGER_SECONDS, Exchange, Found, Operations, Step
from uring.client.jobs.session import JobSession
from uring.client.leases.renewal import HeldLease
from uring.core.recipes.jobs.retry_and_crash_rules import short_error
from uring.core.recipes.jobs.schedules.keys import HISTORY
from uring.core.recipes.jobs.schedules.state import PastAttempt, encode
from uring.core.recipes.quota_hints import Hint
from uring.core.recipes.stored_json import decode
from uring.core.recipes.transactions import get_op, put_op
from uring.errors import DiskFull, Unavailable, UringError
from uring.utils.runtime.base import Condition, Future, Runtime, Task, resolve

HAS_DETAILS = get_op(Hint.DETAILS.for_schedules())


class Written(NamedTuple):
    revision: int
    """The revision of the write, or 0 if a condition failed."""
    found: Found
    """If a condition failed, the current items of those compared keys that exist."""


class _Write(Step):
    """A step that its caller awaits.  It is up to the caller to retry after a conflict or error."""

    def __init__(
        self, runtime: Runtime, name: str, conditions: Operations, changes: Operations, once: bool
    ) -> None:
        self.name = name
        self.conditions = conditions
        self.operations = changes
        self.characters = sum(len(each["Put"]["store"]) for each in changes if "Put" in each)
        self.once = once
        self.result: Future[Written | Exception] = runtime.future()

    def on_success(self, revision: int, results: Sequence[Any]) -> None:
        resolve(self.result, Written(revision, {}))

    def on_conflict(self, found: Found) -> bool:
        resolve(self.result, Written(0, found))
        return False

    def on_error(self, error: Exception) -> None:
        resolve(self.result, error)

    def on_full_cluster(self) -> None:
        self.operations = _without_details(self.operations)

    def on_end(self) -> None:
        # This has an effect only if the step was abandoned before it had a result.
        resolve(self.result, Unavailable("the client was closed"))


class Writer(Exchange):
    """An Exchange that sends its steps in the background, one transaction at a time."""

    def __init__(self, session: JobSession) -> None:
        super().__init__(session, self._on_step)
        self._sending: Task[None] | None = None
        self._expected = 0
        """The number of writes that were pending when the last transaction succeeded."""
        self._filled = Condition(self._runtime)

    async def write(
        self, name: str, conditions: Operations, changes: Operations, once: bool = False
    ) -> Written:
        """Apply ``changes`` to the keys of one schedule if ``conditions`` hold.

        The conditions must test revisions for equality.  Normally they no longer hold once the
        changes are applied, which makes the request safe to retry.  If they would still hold, pass
        ``once=True`` to send an idempotency key.  Raises UringError if the request fails.
        """
        step = _Write(self._runtime, name, conditions, changes, once)
        self.add(step)
        try:
            result = await step.result
        finally:
            self.pending.pop(step, None)
        if isinstance(result, Exception):
            # Copied, so each caller gets its own traceback.
            raise copy(result) from result.__cause__
        return result

    async def write_with_retries(
        self,
        name: str,
        conditions: Operations,
        changes: Operations,
        lease: HeldLease | None = None,
        is_stopping: Callable[[], bool] = lambda: False,
        once: bool = False,
        has_key: bool = True,
    ) -> Written | None:
        """Retry a write until its outcome is known, or return None after giving up.

        If ``lease`` is given, retries stop when that lease is lost.  During shutdown, retries stop
        after one TTL.  The process then gives up its lease, so that the run does not stay claimed
        forever.  That interrupts its other schedules' jobs, so it keeps the lease if the claim's
        key is certainly not its own: ``has_key`` is False, and no try can have taken effect.
        """
        session = self._session
        runtime = self._runtime
        give_up_at = runtime.seconds() + session.ttl
        first = session.lease
        generation = session.cluster.generation
        while session.error is None and generation == session.cluster.generation:
            try:
                return await self.write(name, conditions, changes, once)
            except UringError as error:
                if not is_transient(error):
                    raise
                has_key = has_key or not error.definite
                runtime.log.info("{name} waits: {error}", name=name, error=error)
            if lease is not None and lease is not session.lease:
                break
            if is_stopping() and runtime.seconds() > give_up_at:
                if has_key and session.lease is first:
                    session.lose_lease(f"a run of {name!r} could not be handed over")
                break
            await runtime.sleep(RETRY_SECONDS)
        return None

    def close(self) -> None:
        if self._sending is not None:
            self._sending.cancel()
        self.abandon()

    def _on_step(self) -> None:
        if self._sending is None and self.pending:
            self._sending = self._runtime.start(self._send_all())
        elif len(self.pending) == self._expected:
            self._filled.notify()

    async def _send_all(self) -> None:
        await self._runtime.sleep(0)  # let other tasks add their writes to the first batch
        while self.pending:
            self._expected = 0
            try:
                await self._send_batch()
            except self._runtime.Cancelled:
                raise
            except Exception as error:  # fail all queued writes, which would hit the same timeout
                self._fail_all(error)
            await self._filled.until(lambda: len(self.pending) >= self._expected, LINGER_SECONDS)
        self._sending = None  # reset here, because asyncio marks the task as done only later

    def _succeed(self, batch: Sequence[Step], revision: int, results: Sequence[Any]) -> None:
        self._expected = len(self.pending)
        super()._succeed(batch, revision, results)

    def _set_aside(self, step: Step, error: DiskFull) -> None:
        step.on_error(error)
        self._end(step)

    def _fail_all(self, error: Exception) -> None:
        # Empty the queue first, because with Twisted a caller resumes inside on_error().
        failed = list(self.pending)
        self.pending.clear()
        for step in failed:
            step.on_error(error)


def _without_details(operations: Operations) -> Operations:
    """Shorten the history entry in a transaction, for a cluster above its quota.

    The entry itself stays, because the ring buffer would show an old attempt in its place.
    """
    if HAS_DETAILS not in operations:
        return operations
    return [_shortened(each) for each in operations if each != HAS_DETAILS]


def _shortened(operation: dict[str, Any]) -> dict[str, Any]:
    put = operation.get("Put")
    if put is None or not put["key"].startswith(HISTORY):
        return operation
    past = decode(PastAttempt, put["store"])
    assert past is not None
    short = evolve(past, error=past.error and short_error(past.error), traceback=None)
    return put_op(put["key"], encode(short))
