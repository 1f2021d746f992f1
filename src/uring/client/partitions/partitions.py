"""A set of partitions that are divided among workers."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from datetime import timedelta
from functools import partial
from typing import TYPE_CHECKING, Any, Self

from attrs import define, field

from uring.client.context_managers import InLoop, end_block
from uring.client.leases.abandoned import LeaseCalls
from uring.client.partitions import partition_count
from uring.client.partitions.owner_lookup import OwnerMap
from uring.client.partitions.partition import Partition
from uring.client.partitions.partition_count import check_count
from uring.client.partitions.runner import Runner, Work
from uring.client.partitions.worker import Membership
from uring.client.partitions.worker_options import WorkerOptions
from uring.client.partitions.worker_problems import WorkerProblems
from uring.client.results import Owner
from uring.client.workers.joining import REFUSED_SECONDS, JoinLoop, join_once
from uring.client.workers.tracing import WorkScopes
from uring.core.recipes.argument_checks import (
    check_seconds,
    check_text,
    check_timeout,
)
from uring.core.recipes.partition_workers import check_declared_count, check_set_name
from uring.core.recipes.partitions import partition_number
from uring.errors import NotFound, UringError
from uring.utils.runtime.base import Cancellable, Condition, Runtime, Task

if TYPE_CHECKING:
    from uring.client.context import Context
    from uring.client.jobs.background import BackgroundWorker

HURRY_SECONDS = 2.0
"""If a worker is cancelled while it is leaving, it gets this long to hand over its partitions."""


def _check_grace(grace: float | timedelta) -> float:
    return check_seconds("grace", grace)


@define(eq=False)
class Partitions:
    """A set of work partitions, returned by :meth:`uring.client.Client.partitions`.

    Most workers simply call :meth:`run`.  Alternatively, join the set using ``async with``, and
    iterate using ``async for`` to receive each :class:`Partition` assigned to this worker.
    Iteration continues until :meth:`stop` is called.

    If you iterate in asyncio or Twisted, wrap your work in ``await partition.run(coroutine)``, so
    that the partition moves only after the work has stopped.
    """

    _context: Context
    name: str = field(converter=check_set_name)
    """The name of the partition set."""
    _wanted: int | None = field(converter=check_count)
    """The number of partitions to create if the set does not exist yet."""
    _worker: WorkerOptions
    grace: float = field(converter=_check_grace)
    """How many seconds a named worker's partitions stay reserved after a graceful stop."""
    keep_on: bool
    """Whether this worker keeps working on its partitions while no node is reachable."""
    _runtime: Runtime = field(init=False)
    _changed: Condition = field(init=False)
    """Notified when this worker receives a partition, is told to stop, or has left the set."""
    _problems: WorkerProblems = field(init=False)
    _count: int = field(default=0, init=False)
    _followed: OwnerMap | None = field(default=None, init=False)
    """The watch that keeps the number of partitions up to date, if one was started."""
    _membership: Membership | None = field(default=None, init=False)
    _joining: Cancellable | None = field(default=None, init=False)
    _is_member: bool = field(default=False, init=False)
    """Whether this worker has joined, and not left yet."""
    _in_loop: InLoop = field(init=False)
    _new: dict[Partition, None] = field(factory=dict, init=False)
    """The newly assigned partitions that ``async for`` has not yielded yet, as an ordered set."""
    _is_stopping: bool = field(default=False, init=False)
    _exit: SystemExit | None = field(default=None, init=False)
    _rejection: UringError | None = field(default=None, init=False)
    """The rejection of an access token that cannot be replaced, which ends the iteration."""
    _background: BackgroundWorker | None = field(default=None, init=False)

    def __attrs_post_init__(self) -> None:
        self._runtime = self._context.runtime
        self._changed = Condition(self._runtime)
        self._problems = WorkerProblems(self._context, self.name)

    @property
    def _calls(self) -> LeaseCalls:
        return self._context.lease_calls(self._worker.ttl)

    def _shared_map(self, part: str) -> OwnerMap:
        maps = self._context.state.shared(OwnerMap)
        key = (self.name, part)
        if key not in maps:
            maps[key] = OwnerMap(self._context, self.name, part)
        if not self._is_member:
            self._followed = maps[key]
        return maps[key]

    def _start_keepers(self) -> None:
        if self._context.etcd is not None:
            self._context.etcd.start_keepers()

    # -- information -----------------------------------------------------------------------------

    @property
    def now(self) -> list[Partition]:
        """The partitions that this worker currently owns."""
        parts = () if self._membership is None else self._membership.parts.values()
        return [part for part in parts if part.is_held]

    @property
    def count(self) -> int:
        """The current number of partitions.

        The blocking client fetches the number on first use.  In asyncio and Twisted, you must first
        join as a worker, or call :meth:`read_count` or :meth:`owner`; otherwise this property
        raises RuntimeError.
        """
        count = (self._followed is not None and self._followed.last_count) or self._count
        if not count:
            raise RuntimeError(
                "the number of partitions is known after `await read_count()` or owner(), and "
                "within `async with`"
            )
        return count

    async def read_count(self) -> int:
        """Fetch and return the number of partitions.

        From then on, a watch keeps :attr:`count` and :meth:`number` up to date.  If the set does
        not exist yet, it is created with the ``count`` passed to ``client.partitions()``.  Raises
        NotFound if the set does not exist and no count was passed.
        """
        try:
            self._count = await self._shared_map("count").count()
        except NotFound:
            self._count = await partition_count.create(self._calls, self.name, self._wanted)
        return self._count

    def _loading(self) -> Awaitable[object] | None:
        """Return an awaitable that the blocking client needs before reading ``count``, or None."""
        is_followed = self._followed is not None and self._followed.is_followed
        return None if is_followed or self._joining is not None else self.read_count()

    def number(self, key: str) -> int:
        """Return the number of the partition that ``key`` belongs to.

        In asyncio and Twisted, a process that is not a worker must call :meth:`read_count` first.
        The blocking client calls it for you.
        """
        return partition_number(check_text("key", key), self.count)

    async def owner(self, key: str) -> Owner | None:
        """Return the :class:`Owner` of the partition for ``key``, or None if it has no owner.

        Only the first call sends a request.  After that, a watch keeps the result up to date.
        Raises NotFound if the partition set does not exist.
        """
        check_text("key", key)
        self._start_keepers()
        owners = self._shared_map("")
        self._count = await owners.count()
        return await owners.owner(key)

    async def resize(self, count: int) -> None:
        """Change the number of partitions to ``count``, a multiple of the current number.

        If there were N partitions, partition p splits into p, p + N, p + 2N and so on, once its
        owner has stopped working on it.  Raises BadRequest if ``count`` is not a multiple or is too
        large, and NotFound if the set does not exist.
        """
        await partition_count.resize(self._calls, self.name, count)
        if self._followed is not None:  # update the cached count now, because its watch may lag
            self._followed.last_count = count

    # -- as a worker -----------------------------------------------------------------------------

    async def __aenter__(self) -> Self:
        if self._joining is not None:
            raise RuntimeError("this object is in use; call client.partitions() again")
        self._in_loop = self._runtime.threadsafe()
        self._context.state.workers[self] = None
        self._start_keepers()
        await join_once(self._context, self._create_and_join())
        self._is_member = True
        # Watch the count separately, because a worker without partitions would not see a resize.
        self._followed = OwnerMap(self._context, self.name, "count")
        self._followed.start()
        self._joining = self._runtime.spawn(self._join_again())
        return self

    async def __aexit__(self, kind: Any, *raised: object) -> None:
        await end_block(self._runtime, self._in_loop, self._exit_block, kind, raised)

    async def _exit_block(self) -> None:
        leaving = self._runtime.start(self._leave())
        try:
            await leaving.wait()
        except self._runtime.Cancelled:
            await self._runtime.start(self._hurry(leaving)).finish()
            raise
        leaving.result()

    async def _hurry(self, leaving: Task[None]) -> None:
        """Stop all work immediately, then give the ``leaving`` task HURRY_SECONDS to finish."""
        assert self._membership
        await self._membership.stop_work()
        if not await leaving.wait(HURRY_SECONDS):
            leaving.cancel()
            await leaving.wait()

    async def _leave(self) -> None:
        assert self._membership and self._joining and self._followed
        self._interrupt()
        self._followed.stop()
        self._joining.cancel()
        self._problems.joining.withdraw()
        self._problems.watching.resolve()
        try:
            if self._exit is not None and (self._exit.code or not self._worker.name):
                # The work called sys.exit(), and might make the next owner exit too.  Leave as if
                # this worker had crashed, instead of handing the partitions over.
                await self._membership.fail()
            else:
                await self._membership.leave(self.grace)
        except UringError as error:
            log = self._runtime.log
            log.info(
                "could not leave {name}, so its partitions will move when the lease expires: "
                "{error}",
                name=self.name,
                error=error,
            )
        except self._runtime.Cancelled:
            self._membership.discard()
            raise
        finally:
            self._membership.close()
            self._is_member = False
            self._changed.notify()

    async def _until_stopped(self) -> None:
        await self._changed.until(lambda: not self._is_member)

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Partition:
        while not self._is_stopping:
            if self._rejection is not None:
                raise self._rejection
            while self._new:
                part = next(iter(self._new))
                del self._new[part]
                if part.is_held:
                    return part
            await self._changed.wait()
        raise StopAsyncIteration

    def stop(self) -> None:
        """Stop this worker, so that :meth:`run` hands over its partitions and returns.

        Any iteration over this object ends too.
        """
        if self._background is not None:
            self._background.stop()
        self._interrupt()

    def _interrupt(self) -> None:
        self._is_stopping = True
        self._changed.notify()

    def _stop_and_exit(self, error: SystemExit) -> None:
        self._exit = error
        self._interrupt()

    async def drain(self, timeout: float | timedelta | None = None) -> bool:
        """Hand this worker's partitions over to other workers.

        This worker receives no new partitions until you call :meth:`undrain`.  The call waits up to
        ``timeout`` seconds, and returns whether the handover is complete.  Work on each partition
        continues until another worker can take it.  If you call this method from inside the work
        function, pass ``timeout=0``, because the handover waits for that function to finish.

        Raises RuntimeError if this worker is not running, and UringError if the request fails.
        """
        timeout = check_timeout("timeout", timeout)
        membership = self._running()
        await membership.set_drained(True)
        await membership.until_drained(timeout)
        return membership.is_drained and membership.is_idle

    async def undrain(self) -> None:
        """Accept partitions again after :meth:`drain` or ``uring partitions drain``."""
        await self._running().set_drained(False)

    @property
    def is_drained(self) -> bool:
        """Whether this worker has been drained, by its own code or by an operator."""
        return self._membership is not None and self._membership.is_drained

    def _running(self) -> Membership:
        if self._membership is None or not self._is_member:
            raise RuntimeError("only a worker can be drained: within `async with`, or during run()")
        return self._membership

    async def run(
        self,
        work: Callable[[Partition], Awaitable[Any]],
        stop_within: float | timedelta | None = None,
    ) -> None:
        """Join as a worker, and call ``work(partition)`` for each partition assigned to it.

        Runs until SIGTERM or :meth:`stop`.  If ``work`` returns or raises an exception, it is
        restarted with backoff.

        The ``work`` function must stop before its partition can move to another worker.  An async
        function is cancelled.  A blocking function must check ``partition.is_held``, and return
        once it is False.

        If ``work`` returns, it is called again after one second.  If it raises, even a
        ``BaseException`` such as ``gevent.Timeout``, it is retried with a backoff of 2 to 30
        seconds.  After five exceptions without 30 seconds of work between them, the partition moves
        to another worker, where it stays even if it keeps failing.

        If ``work`` calls ``sys.exit()``, all other work is stopped, and this method raises
        SystemExit.  That counts as a crash, unless the worker is named and the exit code is 0.

        When several workers start together, partitions are assigned once none has started for half
        a second, or after five seconds.  A worker stands by if there are more workers than
        partitions, or if a newer worker has the same name.  If a worker's key is deleted, others
        can take over before its work has stopped.

        :param stop_within: If given, kill this process when ``work`` takes longer than this many
            seconds to stop.
        """
        self._runtime.check_work(work)
        with self._runtime.stopped_by_sigterm(self.stop):
            await self._run(partial(self._call, work), stop_within)

    def start(
        self,
        work: Callable[[Partition], Awaitable[Any]],
        stop_within: float | timedelta | None = None,
    ) -> None:
        """Like :meth:`run`, but return immediately and work in the background.

        This continues until you call :meth:`stop` or close the client.  While no node is reachable,
        the client keeps trying.  An error that ends the worker is logged, and reported by
        ``client.health()``.
        """
        from uring.client.jobs.background import BackgroundWorker

        self._runtime.check_work(work)
        stop_within = check_timeout("stop_within", stop_within)
        if self._joining is not None or self._background is not None:
            raise RuntimeError("this object is in use; call client.partitions() again")
        serve = partial(self._run, partial(self._call, work), stop_within)
        title = f"the partitions {self.name!r}"
        self._background = BackgroundWorker(self._context, title, serve, self._interrupt)
        self._background.begin()

    async def _call(
        self, work: Callable[[Partition], Any], part: Partition, scopes: WorkScopes
    ) -> None:
        await scopes.call(self._runtime, work, part)

    async def _run(self, work: Work, stop_within: float | timedelta | None) -> None:
        """Like :meth:`run`, but without handling SIGTERM.

        ``work`` always runs in the event loop, even in the blocking client.
        """
        stop_within = check_timeout("stop_within", stop_within)
        scopes = partial(WorkScopes, self._context.tracers, self.name)
        async with self:
            async for part in self:
                part.stop_within = stop_within
                self._runtime.spawn(Runner(part, work, scopes, self._stop_and_exit).serve())
        if self._exit is not None:
            raise self._exit

    # -- the lease -------------------------------------------------------------------------------

    async def _create_and_join(self) -> None:
        """Join for the first time, creating the set if it does not exist yet."""
        self._count = await partition_count.create(self._calls, self.name, self._wanted)
        await self._join()

    async def _join(self) -> None:
        check_declared_count(self.name, self._count, self._wanted)
        membership = Membership(
            self._context,
            self._calls,
            self.name,
            self._worker,
            self.keep_on,
            self._add,
            self._problems,
            0 if self._membership is None else self._membership.id,
            self.is_drained,
        )
        await membership.join()
        before, self._membership = self._membership, membership
        if before is not None and before.is_drained != membership.is_drained:
            with suppress(UringError):  # drain() or undrain() was called while joining
                await membership.set_drained(before.is_drained)

    async def _join_again(self) -> None:
        """Rejoin with a new lease whenever this worker loses its lease or its key."""
        while self._rejection is None and (ended := self._membership) is not None:
            await ended.until_over()
            ended.close()
            self._runtime.log.info("this worker is rejoining {name}", name=self.name)
            if ended.error is None:
                # Rejoin before freeing the old partitions, so that this worker can get them back.
                await self._replace_membership()
                await self._hand_back(ended)
            else:
                text = f"cannot watch its partitions: {ended.error}"
                self._problems.watching.report(text, REFUSED_SECONDS)
                await self._hand_back(ended)
                await self._runtime.sleep(REFUSED_SECONDS)
                await self._replace_membership()

    async def _replace_membership(self) -> None:
        async def attempt() -> None:
            # The set may have been deleted, or an older backup may have been restored.
            self._count = await partition_count.create(self._calls, self.name, self.count)
            await self._join()

        problems = self._problems
        join_loop = JoinLoop(self._context, problems.subject, problems.joining)
        try:
            await join_loop.run(attempt)
        except UringError as error:
            self._rejection = error
            self._changed.notify()

    async def _hand_back(self, ended: Membership) -> None:
        with suppress(UringError):
            await ended.hand_back()

    def _add(self, part: Partition) -> None:
        self._count = part.count
        if self._followed is not None:  # update the cached count now, because its watch may lag
            self._followed.last_count = max(self._followed.last_count, part.count)
        self._new[part] = None
        self._changed.notify()
