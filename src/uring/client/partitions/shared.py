"""Partitions that several workers share."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from contextlib import suppress
from typing import Any, Self, TypeAlias

from attrs import define, field
from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.interfaces import IReactorCore
from twisted.internet.task import deferLater
from twisted.logger import Logger

from uring.client.fencing import LockLost
from uring.client.lease import HeldLease
from uring.client.partitions import counting
from uring.client.partitions.counting import check_count, partition_number
from uring.client.partitions.membership import RETRY_SECONDS, Membership, Worker
from uring.client.partitions.owners import Owner, OwnerMap
from uring.client.partitions.partition import Partition
from uring.client.rest import RestClient
from uring.errors import UringError

Work: TypeAlias = Callable[[Partition], Coroutine[Any, Any, Any]]
GRACE_SECONDS = 30.0
PAUSE_SECONDS, PAUSE_SECONDS_MAX = 1.0, 30.0
"""The pause before work starts again, which doubles after each failure, and its maximum."""
FAILURES_MAX = 5
"""The number of failures in a row after which another worker gets the partition."""
FAILURES_REPORTED = 3
"""The number of failures in a row after which ``uring doctor`` reports the partition."""
_log = Logger(namespace="uring.client")


def check_name(name: str) -> str:
    """Return ``name``.  Raises ValueError if it is not a valid name of partitions."""
    if not name or "/" in name or not name.isprintable():
        raise ValueError(f"{name!r}: the name of partitions has printable characters, and no /")
    return name


@define(eq=False)
class Partitions:
    """The partitions ``name``, made by :meth:`uring.client.Client.partitions`.

    ``async with`` joins the workers that share them.  ``async for`` then yields each partition that
    this worker gets, until :meth:`stop` is called.
    """

    _client: Any
    _calls: RestClient
    name: str = field(converter=check_name)
    _wanted: int | None = field(converter=check_count)
    """The number of partitions to create if there are none yet."""
    _worker: Worker
    _make_lease: Callable[[Callable[[str], None]], HeldLease]
    grace: float
    keep_on: bool
    _owners: OwnerMap
    _count: int = field(default=0, init=False)
    _membership: Membership | None = field(default=None, init=False)
    _joining: Deferred[None] | None = field(default=None, init=False)
    _left: Deferred[None] | None = field(default=None, init=False)
    """Fires when this worker has left; None before it has joined."""
    _new: dict[Partition, None] = field(factory=dict, init=False)
    """Partitions that the iteration has not yielded yet."""
    _next: Deferred[None] | None = field(default=None, init=False)
    """Fires when there is a new partition, or when the iteration must end."""
    _is_stopping: bool = field(default=False, init=False)

    # -- information -----------------------------------------------------------------------------

    @property
    def now(self) -> list[Partition]:
        """The partitions that this worker certainly owns now."""
        parts = () if self._membership is None else self._membership.parts.values()
        return [part for part in parts if part.is_held]

    @property
    def count(self) -> int:
        """The number of partitions.  Raises RuntimeError before this object has asked a node."""
        if not self._count:
            raise RuntimeError(
                "the number of partitions is known within `async with`, or after owner()"
            )
        return self._count

    def number(self, key: str) -> int:
        """Return the number of the partition that ``key`` belongs to; see :attr:`count`."""
        return partition_number(key, self.count)

    async def owner(self, key: str) -> Owner | None:
        """Return the owner of the partition of ``key``, None while it has none.

        A watch keeps the answer up to date, so that only the first call asks a node.  Raises
        NotFound if there are no such partitions.
        """
        self._count = await self._owners.count()
        return await self._owners.owner(key)

    async def resize(self, count: int) -> None:
        """Change the number of partitions to a multiple of the present one.

        Of N partitions, p becomes p, p + N, p + 2N and so on, after its owner has stopped its work.
        """
        await counting.resize(self._calls, self.name, count)

    # -- as a worker -----------------------------------------------------------------------------

    async def __aenter__(self) -> Self:
        if self._joining is not None:
            raise RuntimeError("this object is in use; call client.partitions() again")
        await self._create()
        await self._join()
        self._left = Deferred()
        self._joining = Deferred.fromCoroutine(self._join_again())
        self._joining.addErrback(lambda failure: failure.trap(CancelledError))
        return self

    async def __aexit__(self, kind: Any, *raised: object) -> None:
        if kind is GeneratorExit:
            # The coroutine was discarded, perhaps in another thread, and cannot await anything.
            reactor = self._client.reactor
            reactor.callFromThread(lambda: Deferred.fromCoroutine(self.__aexit__(None)))
            return
        assert self._membership and self._joining and self._left
        self.stop()
        self._joining.cancel()
        try:
            await self._membership.leave(self.grace)
        except UringError as error:
            _log.info("{name} moves when the lease ends: {error}", name=self.name, error=error)
        finally:
            self._membership.close()
            self._left.callback(None)

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Partition:
        while not self._is_stopping:
            while self._new:
                part = next(iter(self._new))
                del self._new[part]
                if part.is_held:
                    return part
            self._next = Deferred()
            await self._next
        raise StopAsyncIteration

    def _put_back(self, part: Partition) -> None:
        """Make a partition that was yielded the next one again."""
        self._new = {part: None, **self._new}
        self._wake()

    def stop(self) -> None:
        """End the iteration.  :meth:`run` then stops all work, hands it over, and returns."""
        self._is_stopping = True
        self._wake()

    async def run(self, work: Work, stop_within: float | None = None) -> None:
        """Run ``work(partition)`` for each partition that this worker owns, until SIGTERM.

        Before a partition moves to another worker, its work is cancelled, and must end.  If that
        takes longer than ``stop_within`` seconds, this process is killed.  Work that returns or
        fails is started again after a pause.
        """
        finished: Deferred[None] = Deferred()
        reactor = self._client.reactor
        triggers: list[Any] = []

        def shut_down() -> Deferred[None]:
            triggers.clear()  # a trigger that has fired cannot be removed
            self.stop()
            return finished

        if IReactorCore.providedBy(reactor):
            triggers.append(reactor.addSystemEventTrigger("before", "shutdown", shut_down))
        try:
            async with self:
                async for part in self:
                    serving = Deferred.fromCoroutine(self._serve(part, work, stop_within))
                    serving.addErrback(lambda it: _log.failure("partition is unserved", failure=it))
        finally:
            finished.callback(None)
            for trigger in triggers:
                reactor.removeSystemEventTrigger(trigger)

    async def _serve(self, part: Partition, work: Work, stop_within: float | None) -> None:
        """Run the work on one partition until it is lost."""
        part.stop_within = stop_within
        pause, failures = PAUSE_SECONDS, 0
        while part.is_held:
            # Work that has failed, and now runs for longer than any pause, has recovered.
            recovered = (
                self._client.reactor.callLater(PAUSE_SECONDS_MAX, part._set_failing, False)
                if failures
                else None
            )
            try:
                await part.run(work(part))
                pause, failures = PAUSE_SECONDS, 0
            except Exception:
                if not part.is_held:
                    break
                _log.failure("the work on {part} has failed", part=part.title)
                pause, failures = min(2 * pause, PAUSE_SECONDS_MAX), failures + 1
            finally:
                if recovered is not None and recovered.active():
                    recovered.cancel()
            part._set_failing(failures >= FAILURES_REPORTED)
            if failures >= FAILURES_MAX and not part.was_offered:
                part.give_up()
            with suppress(LockLost):
                await part.run(self._wait(pause))

    async def _wait(self, seconds: float) -> None:
        await deferLater(self._client.reactor, seconds)

    # -- the lease -------------------------------------------------------------------------------

    async def _create(self) -> None:
        """Read the number of partitions, which the first worker stores."""
        self._count = await counting.create(self._calls, self.name, self._wanted)
        if self._wanted not in (None, self._count):
            _log.warn(
                "{name} has {count} partitions, not {wanted}; to change this: "
                "uring partitions resize {name} {wanted}",
                name=self.name,
                count=self._count,
                wanted=self._wanted,
            )

    async def _join(self) -> None:
        membership = Membership(
            self._client,
            self._calls,
            self.name,
            self._worker,
            self._make_lease,
            self.keep_on,
            self._add,
        )
        await membership.join()
        self._membership = membership

    async def _join_again(self) -> None:
        """Join again with a new lease whenever the present one, or its key, is gone."""
        while (ended := self._membership) is not None:
            await ended.until_over()
            ended.close()
            _log.info("a worker of {name} joins again", name=self.name)
            while self._membership is ended:
                try:
                    # The number may be gone, too: it was deleted, or an older backup was restored.
                    self._count = await counting.create(self._calls, self.name, self._count)
                    await self._join()
                except UringError as error:
                    _log.info("joining {name} has failed: {error}", name=self.name, error=error)
                    await deferLater(self._client.reactor, RETRY_SECONDS)
            with suppress(UringError):
                await ended.hand_back()

    def _add(self, part: Partition) -> None:
        self._count = part.count
        self._new[part] = None
        self._wake()

    def _wake(self) -> None:
        waiting, self._next = self._next, None
        if waiting is not None:
            waiting.callback(None)
