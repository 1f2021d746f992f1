"""Claims a scheduled run for this process, and records its outcome.

Any request can be lost or delivered twice, so each transaction checks that the keys it depends on
have not changed.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, TypeAlias

from attrs import define

from uring.client.errors import RETRY_SECONDS, is_transient
from uring.client.jobs.batching import Outcome, Writer
from uring.client.jobs.session import JobSession
from uring.client.lease_renewal import HeldLease
from uring.client.results import Item
from uring.client.transactions import compare, delete_op, put_op
from uring.errors import UringError

if TYPE_CHECKING:
    from uring.client.context import Context

Operations: TypeAlias = Sequence[dict[str, Any]]
Records: TypeAlias = Mapping[str, Item | None]
"""Maps each key to its stored Item, or to None if the key does not exist."""


class BatchingSession(JobSession):
    """A job session that batches the writes of its claims into shared transactions."""

    def __init__(self, context: Context, folder: str, ttl: float, silent_for: float | None) -> None:
        super().__init__(context, folder, ttl, silent_for)
        self.writer = Writer(self.calls, self.runtime, self.no_space)

    def _on_closed(self) -> None:
        super()._on_closed()
        self.writer.close()


@define(eq=False)
class Claim:
    """The exclusive right to run one attempt of the schedule ``name``.

    The claim is represented by ``key``, which exists only during the attempt.
    """

    session: BatchingSession
    name: str
    key: str
    is_stopping: Callable[[], bool] = lambda: False

    async def acquire(
        self,
        value: str,
        conditions: Operations,
        changes: Operations,
        lease: HeldLease,
        *,
        replaces: int = 0,
    ) -> Outcome | None:
        """Create the claim's key with a unique ``value``, and apply ``changes`` atomically.

        Returns an Outcome.  Its revision is the fencing token, or 0 if another process won the
        claim.  Returns None if the lease was lost.  To take over an existing claim, pass its
        revision as ``replaces``.
        """
        is_free = compare(self.key, "revision", replaces)
        put = put_op(self.key, value, lease.id)
        done = await self.retry_txn([*conditions, is_free], [*changes, put], lease, has_key=False)
        if done is None or done.revision:
            return done
        # If the key holds our unique value, an earlier try succeeded but its response was lost.
        found = done.found.get(self.key)
        return done._replace(revision=found.revision) if found and found.value == value else done

    async def release(
        self,
        conditions: Operations,
        records: Records,
        changes: Callable[[Records], Operations | None],
        lease: HeldLease | None = None,
    ) -> bool:
        """Delete the claim's key and apply ``changes(records)``; return whether that succeeded.

        ``records`` is the job's stored state as last seen.  If the state has changed since, for
        example because the job was paused, ``changes`` is called again with the new state.
        ``changes`` can return None to write nothing.
        """
        while (wanted := changes(records)) is not None:
            are_same = [
                compare(key, "revision", it.revision if it else 0) for key, it in records.items()
            ]
            writes = [delete_op(self.key), *wanted]
            done = await self.retry_txn([*conditions, *are_same], writes, lease)
            if done is None or done.revision or not done.holds(conditions):
                return done is not None and done.revision > 0
            records = {key: done.found.get(key) for key in records}
        return False

    async def retry_txn(
        self,
        conditions: Operations,
        changes: Operations,
        lease: HeldLease | None = None,
        once: bool = False,
        has_key: bool = True,
    ) -> Outcome | None:
        """Retry a transaction until its outcome is known, or return None after giving up.

        If ``lease`` is given, retries stop when that lease is lost.  During shutdown, retries stop
        after one TTL.  The process then gives up its lease, so that the run does not stay claimed
        forever.  That interrupts its other schedules' jobs, so it keeps the lease if the claim's
        key is certainly not its own: ``has_key`` is False, and no try can have taken effect.
        """
        session = self.session
        runtime = self.session.runtime
        give_up_at = runtime.seconds() + session.ttl
        first = session.lease
        generation = session.cluster.generation
        while session.error is None and generation == session.cluster.generation:
            try:
                return await session.writer.write(self.name, conditions, changes, once)
            except UringError as error:
                if not is_transient(error):
                    raise
                has_key = has_key or not error.definite
                runtime.log.info("{name} waits: {error}", name=self.name, error=error)
            if lease is not None and lease is not session.lease:
                break
            if self.is_stopping() and runtime.seconds() > give_up_at:
                if has_key and session.lease is first:
                    session.lose_lease(f"a run of {self.name!r} could not be handed over")
                break
            await runtime.sleep(RETRY_SECONDS)
        return None
