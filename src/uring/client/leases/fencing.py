"""The base class that gives locks, partitions and runs their fencing tokens and guarded writes.

A holder's fencing token is the revision at which its key was created.
"""

import math
from collections.abc import Awaitable, Callable, Coroutine, Mapping, Sequence
from datetime import timedelta
from functools import partial
from typing import Any

from attrs import define, field

from uring.client.calls.keys import KeyCalls
from uring.client.results import TxnResult
from uring.core.recipes.argument_checks import check_timeout
from uring.core.recipes.transactions import as_list, compare, get_op, holds, put_op
from uring.core.recipes.values import Value, key_from_json
from uring.errors import Conflict
from uring.utils.runtime.base import Condition, Future, Runtime, resolve


class LockLost(Conflict):
    """This process no longer holds its lock, partition or run, so another process may hold it.

    If ``put`` or ``txn`` raises this error, nothing was written.
    """


@define(eq=False)
class FencedKey:
    """The base class for resources that are held through a key, such as locks and partitions."""

    token: int = field(default=0, init=False)
    """The fencing token, which increases with each new holder, or 0 if the lock is not held."""
    _calls: KeyCalls = field(init=False)
    _runtime: Runtime = field(init=False)
    _changed: Condition = field(init=False)
    """Notified when the key is acquired, lost or released."""
    _loss: LockLost | None = field(default=None, init=False)
    _removed_at: float = field(default=math.inf, init=False)
    """When this process learned that its key is gone, so that another holder may have started."""
    _loss_waiters: dict[Future[LockLost], None] = field(factory=dict, init=False)

    @property
    def is_held(self) -> bool:
        """Whether this process is certain that it still holds the resource."""
        raise NotImplementedError

    @property
    def key(self) -> str:
        """The key that represents this holder in the cluster."""
        raise NotImplementedError

    @property
    def title(self) -> str:
        """A description of the resource, for use in log and error messages."""
        raise NotImplementedError

    @property
    def _is_outdated(self) -> bool:
        """Whether the token was issued by a cluster that has since been replaced."""
        raise NotImplementedError

    @property
    def _exclusive_until(self) -> float:
        """The time until which there is surely no other holder.  Any thread can read this.

        Unlike :attr:`is_held`, it does not change when the work is asked to stop, as for a move.
        """
        raise NotImplementedError

    @property
    def fence(self) -> dict[str, Any]:
        """A transaction condition that is met only while this object's fencing token is valid.

        Add it to the ``compare`` list of the client's ``txn`` to guard your own transactions.
        """
        return compare(self.key, "created", self.token)

    def _fences(self) -> list[dict[str, Any]]:
        return [self.fence]

    def when_lost(self) -> Awaitable[LockLost]:
        """Return a future or Deferred that fires when the lock, partition or run is lost.

        Its result is a LockLost instance.  It does not fire on a normal release.
        """
        return self._when_lost()

    def _when_lost(self) -> Future[LockLost]:
        waiter: Future[LockLost] = self._runtime.future()
        if self._loss is not None:
            waiter.set_result(self._loss)
        else:
            self._loss_waiters[waiter] = None
            waiter.add_done_callback(lambda _: self._loss_waiters.pop(waiter, None))
        return waiter

    async def wait_lost(self, timeout: float | timedelta | None = None) -> bool:
        """Wait until :attr:`is_held` becomes False, which means that your work must stop.

        Returns True when that happens, or False if ``timeout`` seconds pass first.  By default,
        there is no timeout.
        """
        timeout = check_timeout("timeout", timeout)
        return await self._changed.until(lambda: not self.is_held, timeout)

    async def txn(
        self,
        compare: Sequence[Mapping[str, Any]] = (),
        then: Sequence[Mapping[str, Any]] = (),
    ) -> TxnResult:
        """Run a transaction only if this object's fencing token is still valid.

        The operations in ``then`` run if all conditions in ``compare`` are met.  Returns a
        :class:`TxnResult`.  If the token is no longer valid, nothing is written and LockLost is
        raised.  If you need an ``otherwise`` branch, call the client's ``txn`` and include
        :attr:`fence` in its conditions.
        """
        if not self.token:
            raise LockLost(f"{self.title} is not held")
        # A new cluster can give the same token to another holder, which would pass the fence.
        if self._is_outdated:
            raise LockLost(f"{self.title} is no longer held, and nothing was written")
        fences = self._fences()
        reads = [get_op(key_from_json(each["key"])) for each in fences]
        done = await self._calls.txn([*fences, *as_list("compare", compare)], then, reads)
        if done.succeeded:
            return done
        if not all(map(holds, fences, done.results, strict=False)):
            self._note_removal()
            self._lose("its key is gone")
            raise LockLost(f"{self.title} is no longer held, and nothing was written")
        return TxnResult(False, done.revision, ())

    async def put(self, key: str, value: Value) -> int:
        """Store ``value`` under ``key`` only if this object's fencing token is still valid.

        Returns the new revision.  If the token is no longer valid, nothing is written and LockLost
        is raised.
        """
        return (await self.txn(then=[put_op(key, value)])).revision

    async def run[T](self, work: Awaitable[T]) -> T:
        """Await the coroutine ``work``, and return its result.

        If the lock, partition or run is lost in the meantime, this method cancels ``work`` and
        raises LockLost.
        """
        if not hasattr(work, "__await__"):
            raise TypeError(f"run() needs a coroutine, as in run(work()), and not {work!r}")
        running = self._runtime.start(self._begin(work) if isinstance(work, Coroutine) else work)
        lost: Future[Any] = self._when_lost()

        def stop(lost: object) -> None:
            if self._loss is not None:
                running.cancel()

        lost.add_done_callback(stop)
        try:
            await running.until_done(running.cancel)
        finally:
            resolve(lost, None)
            if running.is_done and isinstance(work, Coroutine):
                work.close()  # avoids a "never awaited" warning if it never started
        if running.is_cancelled and self._loss is not None:
            raise self._loss from None
        result = running.result()
        self._raise_loss()
        return result

    async def _begin[T](self, work: Awaitable[T]) -> T:
        """Await ``work``, or raise LockLost if the key was lost before this task could start."""
        self._raise_loss()
        return await work

    async def to_thread[**P, T](
        self, function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs
    ) -> T:
        """Call the blocking ``function`` in a separate thread, and return its result.

        Raises LockLost if :attr:`is_held` is False before the call, or becomes False during it.
        Threads cannot be cancelled, so this method always waits for the thread to finish.
        ``function`` should therefore check :attr:`is_held` regularly, and return once it is False.
        """
        self._runtime.check_blocking(function)
        self._require_held()
        return await self.run(self._in_thread(partial(function, *args, **kwargs)))

    async def _in_thread[T](self, function: Callable[[], T]) -> T:
        """Call ``function`` in a new thread, or raise LockLost if the key is lost before then."""
        while True:
            results = await self._runtime.to_thread(
                lambda: [function()] if self.is_held else [],
                self._start_thread,
                self._is_written_off,
            )
            if results:
                return results[0]
            # The thread skipped the call because the lease seemed to have expired.  Try again if
            # the witness process has renewed the lease at the last moment.
            self._require_held()

    def _is_written_off(self) -> bool:
        """Return whether nobody waits for the work anymore, so that it must not delay an exit."""
        return False

    def _start_thread(self, work: Callable[[], None]) -> None:
        self._runtime._run_in_thread(work)

    def _require_held(self) -> None:
        if not self.is_held:
            self._raise_loss()
            raise LockLost(f"{self.title} is not held")

    def _raise_loss(self) -> None:
        self._check()
        if self._loss is not None:
            raise self._loss

    def _check(self) -> None:
        """Check whether the lease ran out while the event loop was blocked, and report it if so."""

    def _note_removal(self) -> None:
        self._removed_at = min(self._removed_at, self._runtime.seconds())

    def _lose(self, reason: str) -> None:
        if self._loss is not None:
            return
        self._loss = LockLost(f"{self.title} is lost: {reason}")
        waiters, self._loss_waiters = self._loss_waiters, {}
        for waiter in waiters:
            resolve(waiter, self._loss)
        self._changed.notify()
