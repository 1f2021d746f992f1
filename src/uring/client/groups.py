"""Groups: the running processes of a service, each with a value such as its address."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Self

from uring.client.arguments import check_flag, check_length, check_text, check_ttl
from uring.client.blocks import InLoop, end_block
from uring.client.errors import RETRY_SECONDS, is_transient
from uring.client.leases import HeldLease
from uring.client.locks.followed_queue import FollowedQueue
from uring.client.locks.lock import RELEASE_SECONDS
from uring.client.locks.queue import check_name, read_queue
from uring.client.values import Value, check_value
from uring.client.watches.followed_keys import FollowedKeys
from uring.errors import UringError
from uring.recipes.groups import PREFIX
from uring.recipes.locks import SUFFIX_LENGTH, lock_key
from uring.runtime.base import Cancellable

if TYPE_CHECKING:
    from uring.client.context import Context


class Member:
    """The membership of this process in a group, by :meth:`Group.join`.

    ``async with`` joins and leaves.  If the lease is lost meanwhile, the member joins again.
    """

    def __init__(
        self, context: Context, folder: str, value: Value, ttl: float, witness: bool
    ) -> None:
        self._context, self._runtime, self._folder = context, context.runtime, folder
        self._value, self._ttl, self._uses_witness = check_value(value), ttl, witness
        self._lease: HeldLease | None = None
        self._joined_at = 0
        self._following: FollowedKeys | None = None
        self._staying: Cancellable | None = None
        self._in_loop: InLoop

    @property
    def key(self) -> str:
        """The present key of this member; empty without one."""
        return "" if self._lease is None else lock_key(self._folder, self._lease.id)

    @property
    def is_current(self) -> bool:
        """Whether this process is in the group now, as far as it knows."""
        return bool(self._joined_at and self._lease is not None and self._lease.seconds_left)

    async def __aenter__(self) -> Self:
        return await self.start()

    async def __aexit__(self, kind: Any, *raised: object) -> None:
        await end_block(self._runtime, self._in_loop, self.close, kind, raised)

    async def start(self) -> Self:
        """Join the group, until :meth:`close`.  Raises UringError."""
        if self._lease is not None:
            raise RuntimeError("this member is in the group already; call join() again")
        self._context.state.resources[self] = None
        self._in_loop = self._runtime.threadsafe()
        try:
            await self._join()
        except BaseException as error:
            await self.__aexit__(type(error))
            raise
        self._staying = self._runtime.spawn(self._stay())
        return self

    async def close(self) -> None:
        """Leave the group.  If no node can be reached, the client does it in the background."""
        staying, self._staying = self._staying, None
        if staying is not None:
            staying.cancel()
        await self._runtime.start(self._leave()).finish()

    async def _abandon(self) -> None:
        await self.close()

    async def _join(self) -> None:
        calls = self._context.lease_calls(self._ttl)
        witness = self._context.witness if self._uses_witness else None
        lease = self._lease = HeldLease(calls, self._runtime, self._ttl, self._lost, witness)
        await lease.begin()
        self._joined_at = await calls.put(self.key, self._value, lease=lease.id)
        lease.own_key = self.key, self._value

    async def _leave(self) -> None:
        lease, self._lease, self._joined_at = self._lease, None, 0
        if lease is not None:
            with suppress(UringError, TimeoutError):
                await self._runtime.timeout(min(self._ttl, RELEASE_SECONDS), lease.end())

    def _lost(self, reason: str) -> None:
        if self._following is not None:
            self._runtime.spawn(self._following.watch.close())

    async def _stay(self) -> None:
        while True:
            if self.is_current:
                await self._until_gone()
            self._runtime.log.info("this process joins {name} again", name=self._folder)
            if self._lease is not None:
                self._lease.discard()
            self._lease, self._joined_at = None, 0
            try:
                await self._join()
            except UringError as error:
                if not is_transient(error):
                    await self._leave()
                    raise
                await self._runtime.sleep(RETRY_SECONDS)

    async def _until_gone(self) -> None:
        self._following = FollowedKeys(self._context, self.key, self._joined_at)
        async with self._following as changes:
            async for keys, _ in changes:
                if self.key not in keys:
                    return


class Group:
    """The group ``name``, made by :meth:`uring.client.Client.group`."""

    name: str

    def __init__(self, context: Context, name: str, ttl: float, witness: bool) -> None:
        check_length(
            "the name of a group", check_text("the name", name), len(PREFIX) + SUFFIX_LENGTH
        )
        self._context, self.name = context, check_name(name)
        self._ttl, self._uses_witness = check_ttl(ttl), check_flag("witness", witness)
        self._folder = PREFIX + name

    def join(self, value: Value) -> Member:
        """Return a membership: ``async with group.join("10.0.0.7:9000")``."""
        return Member(self._context, self._folder, value, self._ttl, self._uses_witness)

    async def members(self) -> list[Value]:
        """Return the values of the members, in the order in which they have joined."""
        queue, _ = await read_queue(self._context.calls, self._folder)
        return [item.value for item in queue]

    async def observe(self) -> AsyncIterator[list[Value]]:
        """Iterate over the results of :meth:`members`: the present one, and each new one."""
        last = None
        async with FollowedQueue(self._context, self._folder) as queues:
            async for queue in queues:
                if (members := [item.value for item in queue]) != last:
                    last = members
                    yield list(members)
