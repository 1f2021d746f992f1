"""The lease of a process that runs schedules or timers, and the key that shows it to others."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Container
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from uring.client.errors import RETRY_SECONDS, is_transient
from uring.client.leases import RENEWALS, HeldLease
from uring.client.locks.lock import RELEASE_SECONDS
from uring.client.schedules.clock import JobClock
from uring.client.schedules.writes import Outcome, Writer
from uring.client.transactions import put_op
from uring.errors import Conflict, UringError
from uring.runtime.base import Condition, Task

if TYPE_CHECKING:
    from uring.client.context import Context


class Presence:
    """Keeps a key under a lease, and gets another lease whenever that is lost.

    The witness renews the lease of a blocked event loop for at least ``silent_for`` seconds.
    """

    _title: str
    """The work in messages."""

    def __init__(self, context: Context, ttl: float, silent_for: float | None) -> None:
        self.calls = context.lease_calls(ttl)
        self.writer = Writer(self.calls, context.runtime)
        self.clock = JobClock(context, self._publish_soon)
        self.lease: HeldLease | None = None
        self.error: BaseException | None = None
        """Why the work cannot continue."""
        self._context, self._runtime, self._ttl = context, context.runtime, ttl
        self._state = context.state
        self._silent_for = silent_for and silent_for + ttl / RENEWALS  # since the last renewal
        self._joined_at = 0
        self._is_published = False
        self._changed = Condition(self._runtime)
        self._tasks: list[Task[None]] = []

    def _key_of(self, lease: int) -> str:
        raise NotImplementedError

    def _value(self) -> str:
        raise NotImplementedError

    def _lease_lost(self) -> None:
        """Stop what needs the former lease."""
        raise NotImplementedError

    def _closed(self) -> None:
        """Tell the work of :attr:`error`."""
        raise NotImplementedError

    @property
    def key(self) -> str:
        """The key of this process; empty while it has no lease."""
        return "" if self.lease is None else self._key_of(self.lease.id)

    # -- beginning and end -----------------------------------------------------------------------

    def _open(self, *works: Awaitable[None]) -> None:
        """Begin, with ``works`` that last until the end."""
        self._state.resources[self] = None
        for work in (*works, self.clock.follow(), self._stay_joined()):
            self._tasks.append(self._runtime.start(work, self._check_tasks))
        self._check_tasks()

    async def _leave(self) -> None:
        lease = self.lease
        await self._abandon()
        if lease is not None:
            with suppress(UringError, TimeoutError):  # then it is revoked later
                await self._runtime.timeout(min(self._ttl, RELEASE_SECONDS), lease.end())

    async def _abandon(self) -> None:
        """Stop renewing the lease, but leave it to the jobs that have not ended yet."""
        self._close(self._runtime.Cancelled())

    def _close(self, error: BaseException) -> None:
        if self.error is not None:
            return
        self.error = error
        self.lose_lease("the client was closed")
        for task in self._tasks:
            task.cancel()
        self.writer.close()
        self._closed()

    def _check_tasks(self) -> None:
        for task in self._tasks:
            if task.is_done:
                self._close(task.error or self._runtime.Cancelled())

    # -- the lease -------------------------------------------------------------------------------

    async def _stay_joined(self) -> None:
        has_failed = False
        while True:
            await self._changed.until(lambda: not self._is_published)
            try:
                await self._publish()
                has_failed = False
            except UringError as error:
                if not is_transient(error):
                    raise
                self._is_published = False
                if not has_failed:
                    text = "{work} wait for the cluster: {error}"
                    self._runtime.log.warn(text, work=self._title, error=error)
                has_failed = True
            # Further changes of the value are then stored together.
            await self._runtime.sleep(RETRY_SECONDS)

    async def _publish(self) -> None:
        lease = self.lease
        if lease is None:
            runtime, witness = self._runtime, self._context.witness
            lease = HeldLease(
                self.calls, runtime, self._ttl, self.lose_lease, witness, self._silent_for
            )
            await lease.begin()
            self.lease = lease
            await self.clock.compare(self._ttl)
            if self.lease is not lease:
                return
        self._is_published = True
        own_key = self.key, self._value()
        put = put_op(*own_key, lease.id)
        try:
            revision = (await self.calls.txn(then=[put], repeatable=True)).revision
        except Conflict:
            self.lose_lease("the lease has ended")
            return
        lease.own_key = own_key
        if self.lease is lease and not self._joined_at:
            self._joined_at = revision
            self._joined()

    def _joined(self) -> None:
        """Call :meth:`_check_key`, which is possible from now on."""
        raise NotImplementedError

    def _publish_soon(self) -> None:
        self._is_published = False
        self._changed.notify()

    def _check_key(self, keys: Container[str], revision: int) -> None:
        """Notice whether the key of this process is missing in the ``keys`` of a revision."""
        if 0 < self._joined_at <= revision and self.key not in keys:
            self.lose_lease("the lease has ended")

    def lose_lease(self, reason: str) -> None:
        """Give the lease up, so that other processes take over what it holds."""
        lease, self.lease, self._joined_at = self.lease, None, 0
        if lease is not None:
            if self.error is None:
                text = "{work} get a new lease: {reason}"
                self._runtime.log.warn(text, work=self._title, reason=reason)
                lease.discard()
            lease.stop()
            self._lease_lost()
            self._publish_soon()

    # -- writing ---------------------------------------------------------------------------------

    async def insist(
        self,
        name: str,
        comparisons: list[dict[str, Any]],
        changes: list[dict[str, Any]],
        is_stopping: Callable[[], bool],
        lease: HeldLease | None = None,
        once: bool = False,
    ) -> Outcome | None:
        """Repeat a transaction until it has an outcome; return None if that no longer matters.

        With a ``lease``, it matters only while that lasts.  Work that is stopping tries for one
        TTL, and then gives up the lease, under which a run would stay claimed for ever.
        """
        give_up_at, first = self._runtime.seconds() + self._ttl, self.lease
        while self.error is None:
            try:
                return await self.writer.write(name, comparisons, changes, once)
            except UringError as error:
                if not is_transient(error):
                    raise
                self._runtime.log.info("{name} waits: {error}", name=name, error=error)
            if lease is not None and lease is not self.lease:
                break
            if is_stopping() and self._runtime.seconds() > give_up_at:
                if self.lease is first:
                    self.lose_lease(f"a run of {name!r} could not be handed over")
                break
            await self._runtime.sleep(RETRY_SECONDS)
        return None
