"""Maintains a key that shows this process is alive, and recreates the key if its lease is lost."""

from collections.abc import AsyncIterator, Awaitable, Iterable
from contextlib import suppress
from typing import Protocol

from uring.client.context import Context
from uring.client.errors import RETRY_SECONDS
from uring.client.leases.renewal import RELEASE_SECONDS, RENEWALS, HeldLease
from uring.client.results import Item
from uring.client.workers.joining import JoinLoop
from uring.core.recipes.locks import lock_key
from uring.core.recipes.transactions import put_op
from uring.core.recipes.values import Value
from uring.errors import Conflict, UringError
from uring.utils.runtime.base import Condition, Task


class KeyChanges(Protocol):
    """The interface of FollowedKeys, which itself reports its problems through a Session."""

    revision: int

    async def __aenter__(self) -> object: ...
    async def __aexit__(self, *raised: object) -> None: ...
    def __aiter__(self) -> AsyncIterator[tuple[dict[str, Item], Iterable[str]]]: ...


# Partition workers and ring members cannot use Session, because it registers again immediately
# after losing its lease.  They must stop their work first.
class Session:
    """Keeps a key under the prefix ``folder`` alive with a lease, until :meth:`close` is called.

    If the event loop is blocked, the witness process keeps renewing the lease for at least
    ``silent_for`` seconds.
    """

    def __init__(
        self,
        context: Context,
        folder: str,
        ttl: float,
        joining: JoinLoop,
        silent_for: float | None = None,
        uses_witness: bool = True,
    ) -> None:
        self.calls = context.lease_calls(ttl)
        self.runtime = context.runtime
        self.ttl = ttl
        self.lease: HeldLease | None = None
        self.registered_at = 0
        """The revision at which the key was stored under the current lease, or 0."""
        self.keys: dict[str, Item] = {}
        """The keys that :meth:`_follow` has seen, as of :attr:`revision`."""
        self.revision = 0
        self.error: BaseException | None = None
        """The exception that closed the session, or None while it is open."""
        self.joining = joining
        self._context = context
        self._state = context.state
        self._folder = folder.removesuffix("/")
        # Add one renewal interval, because the witness counts from the last renewal, not from when
        # the event loop became blocked.
        self._silent_for = None if silent_for is None else silent_for + ttl / RENEWALS
        self._uses_witness = uses_witness
        self._is_published = False
        self._changed = Condition(self.runtime)
        self._tasks: list[Task[None]] = []
        self.cluster = context.transport.cluster
        self.cluster.followers[self] = None

    @property
    def key(self) -> str:
        """This process's key, or an empty string while it has no lease."""
        return "" if self.lease is None else self.key_of(self.lease.id)

    def key_of(self, lease: int) -> str:
        return lock_key(self._folder, lease)

    # -- hooks -----------------------------------------------------------------------------------

    def _value(self) -> Value:
        raise NotImplementedError

    async def _prepare(self) -> None:
        """Called after a new lease is granted, before the session's key is stored."""

    def _on_registered(self) -> None:
        """Called when the key is stored under a new lease."""

    def _on_keys(self, changed: Iterable[str]) -> None:
        """Called after each change of :attr:`keys`."""

    def _on_lease_lost(self) -> None:
        """Stop the work that relies on the lease."""

    def _on_closed(self) -> None:
        """Called once, when :attr:`error` is set."""

    # -- opening and closing ---------------------------------------------------------------------

    def open(self, *tasks: Awaitable[None]) -> None:
        """Register this process in the background, and start ``tasks``.

        The session closes if any of the tasks exits.
        """
        self._state.resources[self] = None
        for task in (*tasks, self._stay_registered()):
            self._tasks.append(self.runtime.start(task, self._check_tasks))
        self._check_tasks()

    async def close(self) -> None:
        """Close the session and revoke its lease, retrying in the background if necessary."""
        lease = self.lease
        self.fail(self.runtime.Cancelled())
        if lease is not None:
            with suppress(UringError, TimeoutError):
                await self.runtime.timeout(min(self.ttl, RELEASE_SECONDS), lease.end())

    async def _dispose(self) -> None:
        """Close the session without revoking its lease, because work may still be running."""
        self.fail(self.runtime.Cancelled())

    def fail(self, error: BaseException) -> None:
        """Close the session because of ``error``, and let its lease expire."""
        if self.error is not None:
            return
        self.error = error
        self.lose_lease("the client was closed")
        for task in self._tasks:
            task.cancel()
        self.joining.stop()
        self._on_closed()
        self._changed.notify()

    def _check_tasks(self) -> None:
        for task in self._tasks:
            if task.is_done:
                self.fail(task.error or self.runtime.Cancelled())

    # -- the lease and the key -------------------------------------------------------------------

    async def _stay_registered(self) -> None:
        while True:
            # With Twisted, closing the session can wake this task before cancelling it.
            await self._changed.until(lambda: not self._is_published and self.error is None)
            await self.joining.run(self.publish)
            # Pause, so that several quick changes to the value result in a single write.
            await self.runtime.sleep(RETRY_SECONDS)

    async def publish(self) -> None:
        """Store the session's key, first creating a lease if necessary.

        Raises UringError if a request fails.
        """
        lease = self.lease
        if lease is None:
            witness = self._context.witness if self._uses_witness else None
            lease = HeldLease(
                self.calls, self.runtime, self.ttl, self.lose_lease, witness, self._silent_for
            )
            await lease.begin()
            self.lease = lease
            await self._prepare()
            if self.lease is not lease:
                return
        self._is_published = True
        own_key = self.key, self._value()
        try:
            done = await self.calls.txn(then=[put_op(*own_key, lease.id)], repeatable=True)
        except Conflict:
            self.lose_lease("the lease expired or was revoked")
            return
        lease.own_key = own_key
        if self.lease is lease and not self.registered_at:
            self.registered_at = done.revision
            self._on_registered()
            self._check_key()

    def publish_soon(self) -> None:
        self._is_published = False
        self._changed.notify()

    def lose_lease(self, reason: str) -> None:
        """Give up the lease, so that other processes can take over this process's work."""
        lease = self.lease
        self.lease = None
        self.registered_at = 0
        if lease is not None:
            if self.error is None:
                text = "this process is registering in {folder} again: {reason}"
                self.runtime.log.warn(text, folder=self._folder, reason=reason)
                lease.discard()
            lease.stop()
            self._on_lease_lost()
            self.publish_soon()

    def cluster_replaced(self) -> None:
        self.revision = 0  # the new cluster's revisions may be lower

    async def _follow(self, followed: KeyChanges) -> None:
        """Keep :attr:`keys` in sync with ``followed``, which must cover the session's own key."""
        async with followed:
            async for self.keys, changed in followed:
                self.revision = followed.revision
                self._check_key()
                self._on_keys(changed)
                self._changed.notify()

    def _check_key(self) -> None:
        if 0 < self.registered_at <= self.revision and self.key not in self.keys:
            self.lose_lease("the lease expired or was revoked")
