"""Elections: a lock whose holder publishes a value, such as its address."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from typing import TYPE_CHECKING, Any

from attrs import define, field, frozen

from uring.client.argument_checks import check_ttl
from uring.client.context import process_name
from uring.client.errors import RETRY_SECONDS, is_transient
from uring.client.fencing import FencedKey, LockLost
from uring.client.locks.lock import Lock
from uring.client.locks.queue import check_name, read_queue
from uring.client.locks.queue_watch import FollowedQueue
from uring.client.results import Item
from uring.client.transactions import put_op
from uring.client.values import Value, check_value
from uring.errors import UringError
from uring.runtime.base import Task

if TYPE_CHECKING:
    from uring.client.context import Context


@frozen
class Leader:
    """The leader of an election; ``revision`` is when it last published a value."""

    value: Value
    token: int
    revision: int
    key: str


class Leadership(Lock):
    """A candidacy in an election: a :class:`uring.client.Lock` that can publish values."""

    async def proclaim(self, value: Value) -> int:
        """Publish a new ``value`` as the leader, and return its revision.

        Raises LockLost if this process is not the leader.
        """
        put = put_op(self.key, value, self.lease)
        self.value = value
        return (await self.txn(then=[put])).revision

    async def resign(self) -> None:
        """An alias for :meth:`release`."""
        await self.release()

    def _step_down(self) -> None:
        """Tell the leader's work to stop, but keep the key, and thus the fence, until it has."""
        if self._acquired:
            self._acquired = False
            FencedKey._lose(self, "this process is stopping")


@define(eq=False)
class Election:
    """A leader election, returned by :meth:`uring.client.Client.election`.

    ``ttl`` and ``witness`` work as they do for a lock.
    """

    _context: Context
    name: str = field(converter=check_name)
    ttl: float = field(converter=check_ttl)
    witness: bool | None = None
    _running: Task[None] | None = field(default=None, init=False)
    _candidacy: Leadership | None = field(default=None, init=False)
    _is_stopping: bool = field(default=False, init=False)

    def campaign(self, value: Value, wait: float | None = None) -> Leadership:
        """Return a context manager that waits until this process is elected.

        Use it as ``async with election.campaign("me") as leadership``.  The leader publishes
        ``value``.  ``wait`` is the timeout in seconds, and None waits forever.
        """
        return Leadership(self._context, self.name, self.ttl, wait, value, bool(self.witness))

    async def run(
        self, lead: Callable[[Leadership], Awaitable[Any]], value: Value | None = None
    ) -> None:
        """Call ``lead(leadership)`` whenever this process is elected, until SIGTERM.

        The leader publishes ``value``, which defaults to the host and process.  If leadership is
        lost, ``lead`` is told to stop, and the process campaigns again.  SIGTERM and :meth:`stop`
        also tell ``lead`` to stop, and then resign.  If ``lead`` returns or raises while it is the
        leader, the process resigns, and this method returns that result or raises that exception.
        While no node is reachable, the client keeps reconnecting.
        """
        runtime = self._context.runtime
        runtime.check_work(lead)
        value = process_name() if value is None else check_value(value)
        if self._running is not None and not self._running.is_done:
            raise RuntimeError("this object is in use; call client.election() again")
        with runtime.stopped_by_sigterm(self.stop):
            self._context.state.workers[self] = None
            running = self._running = runtime.start(self._campaign_again(lead, value))
            try:
                await running.wait()
            except runtime.Cancelled:
                self.stop()
                await runtime.start(running.wait()).finish()
                raise
            finally:
                self._is_stopping = False
        running.result()

    def stop(self) -> None:
        """Make :meth:`run` resign and return."""
        self._is_stopping, candidacy = True, self._candidacy
        if candidacy is not None and candidacy.token:
            candidacy._step_down()
        elif candidacy is not None:
            self._context.runtime.spawn(candidacy.release())  # which ends acquire()

    async def _until_stopped(self) -> None:
        if self._running is not None:
            await self._running.wait()

    async def _campaign_again(self, lead: Callable[[Leadership], Any], value: Value) -> None:
        uses_witness = self.witness is not False
        while not self._is_stopping:
            own = Leadership(self._context, self.name, self.ttl, None, value, uses_witness)
            self._candidacy = own
            try:
                if await self._win(own) and await self._lead(lead, own):
                    return
            finally:
                self._candidacy = None
                await own.release()

    async def _win(self, candidacy: Leadership) -> bool:
        runtime = self._context.runtime
        try:
            await candidacy.acquire()
        except runtime.Cancelled:
            if not self._is_stopping or runtime.is_cancelling():
                raise
        except UringError as error:
            if not is_transient(error):
                raise
            runtime.log.warn("the election {name} waits: {error}", name=self.name, error=error)
            await runtime.sleep(RETRY_SECONDS)
        return candidacy.is_held and not self._is_stopping

    async def _lead(self, lead: Callable[[Leadership], Any], leadership: Leadership) -> bool:
        """Return True if ``lead`` has returned by itself, and False after a loss."""
        runtime = self._context.runtime
        try:
            await leadership.run(runtime.call_work(lead, leadership))
        except Exception as error:
            leadership._check()
            if leadership._loss is None:
                raise
            if not isinstance(error, LockLost):
                runtime.log.failure("the previous leader of {name} has failed", name=self.name)
            return False
        return True

    async def leader(self) -> Leader | None:
        """Return the current leader, or None if there is none."""
        queue, _ = await read_queue(self._context.calls, self.name)
        return _leader(queue)

    async def observe(self) -> AsyncIterator[Leader | None]:
        """Yield the leader whenever it or its value changes, or None while there is no leader."""
        last: object = ...
        async with FollowedQueue(self._context, self.name) as queues:
            async for queue in queues:
                if (leader := _leader(queue)) != last:
                    last = leader
                    yield leader


def _leader(queue: Sequence[Item]) -> Leader | None:
    if not queue:
        return None
    first = queue[0]
    return Leader(first.value, first.created, first.revision, first.key)
