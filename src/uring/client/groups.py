"""Groups for service discovery, in which each process publishes a value such as its address."""

from collections.abc import AsyncIterator
from datetime import timedelta
from functools import partial
from typing import Any, Self

from uring.client.context import Context
from uring.client.context_managers import InLoop, end_block
from uring.client.leases.session import Session
from uring.client.locks.queue import check_name, read_queue
from uring.client.locks.queue_watch import FollowedQueue
from uring.client.problems import Problem
from uring.client.watches.followed_keys import FollowedKeys
from uring.client.workers.joining import JoinLoop, join_once
from uring.core.recipes.argument_checks import check_flag, check_length, check_text, check_ttl
from uring.core.recipes.locks import GROUPS_PREFIX, SUFFIX_LENGTH
from uring.core.recipes.values import Value, check_value


class _GroupSession(Session):
    """Keeps this process registered in a group.

    The session watches only its own key, so that changes to other members cause it no traffic.
    """

    def __init__(
        self, context: Context, folder: str, value: Value, ttl: float, witness: bool
    ) -> None:
        subject = f"this member of {folder}"
        self._problem = Problem(context, subject, kind="cluster")
        joining = JoinLoop(context, subject, self._problem, reports_outages=False)
        super().__init__(context, folder, ttl, joining, uses_witness=witness)
        self._own_value = value
        self._followed: FollowedKeys | None = None

    def _value(self) -> Value:
        return self._own_value

    def _on_registered(self) -> None:
        self._followed = FollowedKeys(self._context, self.key, self.registered_at, raises="never")
        self.runtime.spawn(self._follow(self._followed))

    def _on_lease_lost(self) -> None:
        if self._followed is not None:
            self.runtime.spawn(self._followed.watch.close())

    def _on_closed(self) -> None:
        if self.error is not None and not isinstance(self.error, self.runtime.Cancelled):
            self._problem.withdraw()  # or the log would omit this as a repetition
            self._problem.report(f"has left: {self.error}")

    async def close(self) -> None:
        self._problem.withdraw()
        await super().close()

    async def _dispose(self) -> None:
        await self.close()


class Member:
    """This process's membership in a group, returned by :meth:`Group.join`.

    Use ``async with`` to join and leave the group, or call :meth:`start` and :meth:`close`.  If the
    member's lease expires, for example during an outage, it rejoins automatically.
    """

    def __init__(
        self, context: Context, folder: str, value: Value, ttl: float, witness: bool
    ) -> None:
        self._context = context
        self._runtime = context.runtime
        self._new_session = partial(
            _GroupSession, context, folder, check_value(value), ttl, witness
        )
        self._session: Session | None = None
        self._in_loop: InLoop

    @property
    def key(self) -> str:
        """The key that represents this member in the cluster, or "" if there is none."""
        return "" if self._session is None else self._session.key

    @property
    def is_current(self) -> bool:
        """Whether this process is currently in the group, as far as it knows."""
        session = self._session
        lease = session.lease if session is not None and session.registered_at else None
        return lease is not None and lease.seconds_left > 0

    async def __aenter__(self) -> Self:
        return await self.start()

    async def __aexit__(self, kind: Any, *raised: object) -> None:
        await end_block(self._runtime, self._in_loop, self.close, kind, raised)

    async def start(self) -> Self:
        """Join the group, and stay in it until :meth:`close` is called.

        Returns this member.  Raises UringError if it cannot join.
        """
        if self._session is not None and self._session.error is None:
            raise RuntimeError("this member has already joined the group; call join() again")
        if self._session is not None:
            await self._session.close()  # withdraws the report of its failure
        session = self._session = self._new_session()
        self._in_loop = self._runtime.threadsafe()
        try:
            await join_once(self._context, session.publish())
        except BaseException as error:
            await self.__aexit__(type(error))
            raise
        if session.error is None:
            session.open()
        else:  # close() was called while the lease was still being granted
            await self.close()
        return self

    async def close(self) -> None:
        """Leave the group.  If no node is reachable, the client retries in the background."""
        if self._session is not None:
            await self._runtime.start(self._session.close()).finish()


class Group:
    """A group of processes for service discovery, returned by :meth:`uring.client.Client.group`."""

    name: str
    """The name of the group."""

    def __init__(self, context: Context, name: str, ttl: float | timedelta, witness: bool) -> None:
        check_length(
            "the name of a group", check_text("the name", name), len(GROUPS_PREFIX) + SUFFIX_LENGTH
        )
        self._context = context
        self.name = check_name(name)
        self._ttl = check_ttl(ttl)
        self._uses_witness = check_flag("witness", witness)
        self._folder = GROUPS_PREFIX + name

    def join(self, value: Value) -> Member:
        """Return a :class:`Member`, a context manager that adds this process to the group.

        Other processes see ``value`` in :meth:`members`.  For example,
        ``async with group.join("10.0.0.7:9000")`` publishes this process's address.
        """
        return Member(self._context, self._folder, value, self._ttl, self._uses_witness)

    async def members(self) -> list[Value]:
        """Return the members' values, in the order in which they joined."""
        queue, _ = await read_queue(self._context.calls, self._folder)
        return [item.value for item in queue]

    async def observe(self) -> AsyncIterator[list[Value]]:
        """Yield the list of the members' values, initially and after each change."""
        last = None
        async with FollowedQueue(self._context, self._folder) as queues:
            async for queue in queues:
                if (members := [item.value for item in queue]) != last:
                    last = members
                    yield list(members)
