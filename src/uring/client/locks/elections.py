"""Leader elections, implemented as locks whose holder publishes a value such as its address."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from datetime import timedelta
from functools import partial
from typing import TYPE_CHECKING, Any

from attrs import define, field, frozen

from uring.client.context import process_name
from uring.client.leases.fencing import FencedKey, LockLost
from uring.client.locks.holders import read_holders
from uring.client.locks.lock import Lock
from uring.client.locks.queue import Place, check_name
from uring.client.locks.queue_watch import FollowedQueue
from uring.client.problems import LapsingProblem
from uring.client.results import Item
from uring.client.workers.joining import JoinLoop
from uring.core.recipes.argument_checks import check_ttl
from uring.core.recipes.transactions import put_op
from uring.core.recipes.values import Value, check_value
from uring.utils.runtime.base import Task

if TYPE_CHECKING:
    from uring.client.context import Context
    from uring.client.jobs.background import BackgroundWorker


@frozen
class Leader:
    """The current leader of an election.

    :ivar value: The value that the leader has published.
    :ivar token: The leader's fencing token, which is greater than any previous leader's.
    :ivar revision: The revision at which the leader last published a value.
    :ivar key: The key that represents the leader in the cluster.
    """

    value: Value
    token: int
    revision: int
    key: str


class Leadership(Lock):
    """This process's candidacy in an election, returned by :meth:`Election.campaign`.

    It behaves like a lock that is held while this process is the leader.  In addition, the leader
    can publish a new value with :meth:`proclaim`.
    """

    _was_queued = False
    """Whether the cluster had accepted this candidacy before it ended."""

    async def proclaim(self, value: Value) -> int:
        """Publish a new ``value`` as the leader, and return its revision.

        Raises LockLost if this process is not the leader.
        """
        put = put_op(self.key, value, self.lease)
        self.value = value
        return (await self.txn(then=[put])).revision

    async def resign(self) -> None:
        """Give up leadership, as :meth:`release` does, so that the next candidate is elected."""
        await self.release()

    async def _leave(self, place: Place, was_held: bool, valid_for: float) -> None:
        self._was_queued |= bool(place.token)
        await super()._leave(place, was_held, valid_for)

    def _step_down(self) -> None:
        """Tell the leader's work to stop, without deleting the leader's key.

        The fencing token therefore stays valid until the work has finished.
        """
        if self._acquired:
            self._acquired = False
            FencedKey._lose(self, "this process is stopping")


@define(eq=False)
class Election:
    """A leader election, returned by :meth:`uring.client.Client.election`.

    Take part with :meth:`run` or :meth:`campaign`.  To find the leader without taking part, use
    :meth:`leader` or :meth:`observe`.
    """

    _context: Context
    name: str = field(converter=check_name)
    """The name of the election."""
    ttl: float = field(converter=check_ttl)
    """The lease's TTL: if the leader dies, a new one is elected within this many seconds."""
    witness: bool | None = None
    """Whether a helper process gives up the leadership when this process dies.

    If None, :meth:`run` uses the helper, but :meth:`campaign` does not.
    """
    _running: Task[None] | None = field(default=None, init=False)
    _candidacy: Leadership | None = field(default=None, init=False)
    _join_loop: JoinLoop | None = field(default=None, init=False)
    _is_stopping: bool = field(default=False, init=False)
    _background: BackgroundWorker | None = field(default=None, init=False)

    def campaign(self, value: Value, wait: float | timedelta | None = None) -> Leadership:
        """Return a :class:`Leadership`, a context manager that waits until this process is elected.

        Use it as ``async with election.campaign("me") as leadership``.  The process resigns when it
        leaves the block.

        :param value: The value to publish as the leader, such as this process's address.
        :param wait: How many seconds to wait before raising LockTimeout.  None waits forever.
        """
        return Leadership(self._context, self.name, self.ttl, wait, value, bool(self.witness))

    async def run(
        self, lead: Callable[[Leadership], Awaitable[Any]], value: Value | None = None
    ) -> None:
        """Campaign for leadership, and call ``lead(leadership)`` each time this process wins.

        The leader publishes ``value``, which defaults to the host name and process ID.  While no
        node is reachable, the client keeps trying to reconnect.

        - If leadership is lost, ``lead`` must stop, and the process campaigns again.  An async
          function is cancelled.  A blocking function must check ``leadership.is_held``.
        - On SIGTERM or :meth:`stop`, ``lead`` is stopped in the same way.  The process then
          resigns, and this method returns.
        - If ``lead`` finishes by itself, the process resigns.  This method then returns None, or
          re-raises the exception from ``lead``.
        """
        runtime = self._context.runtime
        runtime.check_work(lead)
        value = process_name() if value is None else check_value(value)
        self._check_idle()
        with runtime.stopped_by_sigterm(self.stop):
            await self._serve(lead, value)

    def start(
        self, lead: Callable[[Leadership], Awaitable[Any]], value: Value | None = None
    ) -> None:
        """Like :meth:`run`, but return immediately and campaign in the background.

        This continues until you call :meth:`stop` or close the client.  While no node is reachable,
        the client keeps trying.  An error that ends the worker is logged, and reported by
        ``client.health()``.
        """
        from uring.client.jobs.background import BackgroundWorker

        self._context.runtime.check_work(lead)
        published = process_name() if value is None else check_value(value)
        if self._background is None or not self._background.is_active:
            self._check_idle()

        async def serve() -> None:
            self._is_stopping = False  # an earlier stop() does not apply to this call
            await self._serve(lead, published)

        title = f"the election {self.name!r}"
        worker = BackgroundWorker(self._context, title, serve, self._interrupt)
        worker.begin(self._background)
        self._background = worker

    def _check_idle(self) -> None:
        if self._running is not None and not self._running.is_done:
            raise RuntimeError("this object is in use; call client.election() again")

    async def _serve(self, lead: Callable[[Leadership], Any], value: Value) -> None:
        runtime = self._context.runtime
        self._context.state.workers[self] = None
        running = self._running = runtime.start(self._campaign_again(lead, value))
        try:
            await running.wait()
        except runtime.Cancelled:
            self._interrupt()
            await runtime.start(running.wait()).finish()
            raise
        finally:
            self._is_stopping = False
        running.result()

    def stop(self) -> None:
        """Make :meth:`run` resign and return."""
        if self._background is not None and self._background.is_active:
            self._background.stop()
        else:
            self._interrupt()

    def _interrupt(self) -> None:
        self._is_stopping = True
        candidacy = self._candidacy
        if self._join_loop is not None:
            self._join_loop.stop()
        if candidacy is not None and candidacy.token:
            candidacy._step_down()
        elif candidacy is not None:
            self._context.runtime.spawn(candidacy.release())  # interrupts the pending acquire()

    async def _until_stopped(self) -> None:
        if self._running is not None:
            await self._running.wait()

    async def _campaign_again(self, lead: Callable[[Leadership], Any], value: Value) -> None:
        subject = f"the candidate in the election {self.name!r}"
        # The problem must lapse, because a standby's attempt does not return until it wins.
        problem = LapsingProblem(self._context, subject, kind="cluster")
        self._join_loop = JoinLoop(
            self._context, subject, problem, "is refused", reports_outages=False, is_starting=True
        )
        try:
            while not self._is_stopping:
                own = await self._join_loop.run(partial(self._win, value, self._join_loop))
                if own is None:
                    return
                try:
                    if own.is_held and not self._is_stopping and await self._lead(lead, own):
                        return
                finally:
                    self._candidacy = None
                    await own.release()
        finally:
            self._candidacy = None
            problem.resolve()

    async def _win(self, value: Value, join_loop: JoinLoop) -> Leadership:
        """Campaign once, until this process is elected or told to stop."""
        runtime = self._context.runtime
        own = Leadership(self._context, self.name, self.ttl, None, value, self.witness is not False)
        self._candidacy = own
        try:
            await own.acquire()
        except runtime.Cancelled:
            if not self._is_stopping or runtime.is_cancelling():
                raise
        finally:
            if own._was_queued:
                join_loop.is_starting = False
        return own

    async def _lead(self, lead: Callable[[Leadership], Any], leadership: Leadership) -> bool:
        """Run ``lead``.  Return True if it finished by itself, or False if leadership was lost."""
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
        """Return the current :class:`Leader`, or None if there is no leader."""
        return _leader(await read_holders(self._context.calls, self.name))

    async def observe(self) -> AsyncIterator[Leader | None]:
        """Yield the current :class:`Leader`, and yield again whenever the leader or value changes.

        Yields None when there is no leader.
        """
        last: object = ...
        async with FollowedQueue(self._context, self.name) as queues:
            async for queue in queues:
                if (leader := _leader(queue)) != last:
                    last = leader
                    yield leader


def _leader(queue: Iterable[Item]) -> Leader | None:
    first = next(iter(queue), None)
    return None if first is None else Leader(first.value, first.created, first.revision, first.key)
