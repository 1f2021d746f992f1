"""Claims a run for this process, and records its outcome.

Any request can get lost or arrive twice, so each transaction compares what it has read.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, TypeAlias

from attrs import define

from uring.client.errors import RETRY_SECONDS, is_transient
from uring.client.jobs.batching import Outcome, Writer
from uring.client.jobs.clock import JobClock
from uring.client.lease_renewal import HeldLease
from uring.client.results import Item
from uring.client.session import Session
from uring.client.transactions import compare, delete_op, put_op
from uring.errors import UringError

if TYPE_CHECKING:
    from uring.client.context import Context

Operations: TypeAlias = Sequence[dict[str, Any]]
"""Comparisons or changes of a transaction."""
Records: TypeAlias = Mapping[str, Item | None]
"""Keys by their names; None for one that does not exist."""


class JobSession(Session):
    """The session of a process that runs jobs, with its clock and its batches of writes."""

    def __init__(self, context: Context, folder: str, ttl: float, silent_for: float | None) -> None:
        super().__init__(context, folder, ttl, silent_for)
        self.writer = Writer(self.calls, self.runtime)
        self.clock = JobClock(context, self.publish_soon)

    def open(self, *tasks: Awaitable[None]) -> None:
        super().open(*tasks, self.clock.follow())

    async def _prepare(self) -> None:
        await self.clock.compare(self.ttl)

    def _on_closed(self) -> None:
        self.writer.close()


@define(eq=False)
class Claim:
    """The ``key`` that exists during one attempt of the schedule or timer ``name``."""

    session: JobSession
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
        is_leased: bool = True,
        replaces: int = 0,
    ) -> Outcome | None:
        """Store the key with a unique ``value``, together with ``changes``.

        The outcome's revision is the token, or 0 if another process was faster.  None means that
        the lease was lost.  ``replaces`` is the revision of a claim that this one takes over.
        """
        is_free = compare(self.key, "revision", replaces)
        put = put_op(self.key, value, lease.id if is_leased else 0)
        done = await self.retry_txn([*conditions, is_free], [*changes, put], lease)
        if done is None or done.revision:
            return done
        # An earlier request, whose answer was lost, may have stored the key.
        found = done.found.get(self.key)
        return done._replace(revision=found.revision) if found and found.value == value else done

    async def release(
        self,
        conditions: Operations,
        records: Records,
        changes: Callable[[Records], Operations | None],
        lease: HeldLease | None = None,
    ) -> bool:
        """Delete the key and make ``changes(records)``; return whether this call has done so.

        ``records`` is the job's stored state as last seen.  If that has changed, as by a pause or a
        new ``set``, ``changes`` is called again.  It returns None to leave everything as it is.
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
    ) -> Outcome | None:
        """Retry a transaction until it has an outcome; return None if that no longer matters.

        With a ``lease``, it matters only while that lasts.  A process that is stopping retries for
        one TTL, and then gives up its lease, under which the run would stay claimed for ever.
        """
        session, runtime = self.session, self.session.runtime
        give_up_at, first = runtime.seconds() + session.ttl, session.lease
        while session.error is None:
            try:
                return await session.writer.write(self.name, conditions, changes, once)
            except UringError as error:
                if not is_transient(error):
                    raise
                runtime.log.info("{name} waits: {error}", name=self.name, error=error)
            if lease is not None and lease is not session.lease:
                break
            if self.is_stopping() and runtime.seconds() > give_up_at:
                if session.lease is first:
                    session.lose_lease(f"a run of {self.name!r} could not be handed over")
                break
            await runtime.sleep(RETRY_SECONDS)
        return None
