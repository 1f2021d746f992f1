"""Fair locks in the style of Chubby, which are held under a lease and have fencing tokens."""

from collections.abc import Callable
from contextlib import suppress
from datetime import timedelta
from functools import partial
from typing import Any, Self

from attrs import define, field, setters

from uring.client.context import Context
from uring.client.context_managers import InLoop, end_block
from uring.client.leases.fencing import FencedKey, LockLost
from uring.client.leases.renewal import RELEASE_SECONDS, HeldLease
from uring.client.locks.deadlock_detection import Block, begin_block, enclosing_locks
from uring.client.locks.errors import LockTimeout, LockUnavailable, SelfDeadlock
from uring.client.locks.holders import describe, read_other_holders, value_of
from uring.client.locks.queue import Place, check_name
from uring.client.locks.semaphores import SharedPlace
from uring.core.recipes.argument_checks import check_timeout, check_ttl
from uring.core.recipes.locks import count_holders, lock_key
from uring.core.recipes.values import Value, check_value
from uring.errors import OutcomeUnknown, Unavailable, UringError
from uring.utils.runtime.base import Condition, Task

ANSWER_SECONDS = 2.0
"""How long to wait for a node's response after the wait for a lock has timed out.  If there is no
response, the cluster counts as unavailable.
"""
NAMING_SECONDS = 0.5
"""The maximum time spent looking up a lock's holders for the message of a LockTimeout."""


def _check_wait(wait: float | timedelta | None) -> float | None:
    return check_timeout("wait", wait)


@define(eq=False, on_setattr=setters.NO_OP)  # running converters on every assignment is slow
class Lock(FencedKey):
    """A distributed lock, returned by :meth:`uring.client.Client.lock`.

    Use ``async with`` to acquire and release the lock, or call :meth:`acquire` and :meth:`release`.
    If the lock is lost inside the block, LockLost is raised when the block exits.  In asyncio, the
    block is also cancelled.  A Lock object can be acquired only once.

    Closing a generator that is suspended inside the block releases the lock.  In Twisted, or if a
    suspended coroutine is garbage-collected, that happens in the background.
    """

    _context: Context
    name: str = field(converter=check_name)
    """The name of the lock."""
    ttl: float = field(converter=check_ttl)
    """The lease's TTL: if the holder dies, the lock is released within this many seconds."""
    wait: float | None = field(converter=_check_wait)
    """How many seconds to wait for the lock, or None to wait forever."""
    value: Value = field(converter=check_value)
    """The value that identifies this holder to other clients."""
    witness: bool = False
    """Whether a helper process renews the lock, and releases it if this process dies."""
    limit: float = 1
    """The maximum number of concurrent holders, which is infinite for a shared lock."""
    _lease: HeldLease | None = field(default=None, init=False)
    _place: Place | None = field(default=None, init=False)
    _acquired: bool = field(default=False, init=False)
    _guarding: Task[None] | None = field(default=None, init=False)
    """The task that waits in the queue for the lock, and then watches for its loss."""
    _releasing: Task[None] | None = field(default=None, init=False)
    _end_interrupts: Callable[[], bool] | None = field(default=None, init=False)
    """Stops a lost lock from cancelling the ``async with`` block, and returns whether the block was
    cancelled.  None if the lock is not used as a context manager."""
    _in_loop: InLoop = field(init=False)
    _block: Block | None = field(default=None, init=False)
    _is_left: bool = field(default=False, init=False)
    """Whether the ``with`` block has exited.  The release may not have started yet."""

    def __attrs_post_init__(self) -> None:
        self._runtime = self._context.runtime
        self._changed = Condition(self._runtime)

    @property
    def key(self) -> str:
        """The key that represents this process in the lock's queue, or "" before it has joined."""
        return lock_key(self.name, self.lease) if self.lease else ""

    @property
    def lease(self) -> int:
        """The ID of the lock's lease, or 0 if there is none yet.

        Any keys that you attach to this lease are deleted when the lock is released or expires.
        """
        return self._lease.id if self._lease is not None else 0

    @property
    def is_held(self) -> bool:
        """Whether this process still holds the lock.

        The value becomes False if the lock's key or lease is deleted, or if no renewal has
        succeeded for 90% of ``ttl``, which is before the lease can expire.  You can read it from
        any thread.
        """
        lease = self._lease
        return self._acquired and lease is not None and lease.seconds_left > 0

    @property
    def title(self) -> str:
        """A description of the lock, for use in log and error messages."""
        return f"the lock {self.name!r}"

    @property
    def _exclusive_until(self) -> float:
        return min(self._lease.valid_until, self._removed_at) if self._lease else 0.0

    @property
    def _is_outdated(self) -> bool:
        return self._lease is not None and self._lease.is_outdated

    async def __aenter__(self) -> Self:
        self._check_caller(is_block=True, is_blocking=False)
        await self._acquire()
        self._end_interrupts = self._runtime.interrupt_on(self._when_lost())
        return self

    async def __aexit__(self, kind: Any, *raised: object) -> None:
        self._is_left = True
        await end_block(self._runtime, self._in_loop, partial(self._exit, kind), kind, raised)

    async def _exit(self, kind: Any) -> None:
        if (
            self._end_interrupts is not None
            and self._end_interrupts()
            and kind is self._runtime.Cancelled
        ):
            kind = None
        await self.release()
        if self._loss is not None and kind is not LockLost:
            if kind is None:
                raise self._loss from None
            # Only log the loss, so as not to mask the block's own exception.
            self._runtime.log.warn("{loss}", loss=self._loss)

    async def acquire(self) -> int:
        """Wait for the lock, and return its fencing token.

        If the call fails or is cancelled, this process loses its place in the queue within ``ttl``
        seconds.  The possible errors are:

        - LockTimeout, if the lock is still taken after ``wait`` seconds.
        - LockUnavailable, a subclass of LockTimeout, if no node responded in that time.
        - Unavailable, if the cluster stays down for too long.  The limit is the client's timeout or
          ``ttl / 3``, whichever is longer.
        - SelfDeadlock, if an enclosing block already holds the lock.

        If the lock is lost, the client logs a warning, but does not revoke its lease until you call
        ``release()``, because your code may still be running.
        """
        self._check_caller(is_block=False, is_blocking=False)
        return await self._acquire()

    def _check_caller(self, is_block: bool, is_blocking: bool) -> None:
        """Raise an error if this Lock was already used, or if acquiring it would self-deadlock.

        This method inspects the stack, so it must run in the thread and task that want the lock.
        """
        if self._lease is not None:
            raise RuntimeError("a Lock can be acquired only once; call client.lock() again")
        own = [
            each
            for each in enclosing_locks(is_blocking)
            if isinstance(each, Lock)
            and (each._context, each.name, each.is_held) == (self._context, self.name, True)
        ]
        if count_holders(each.limit for each in (*own, self)) <= len(own):
            error = SelfDeadlock(
                f"{self.title} was requested inside its own block, which would deadlock; it is "
                f"held by {own[0].value!r}.  Locks are not reentrant: reuse the outer lock"
            )
            error.holders = tuple(each.value for each in own)
            raise error
        # Semaphores and read locks have several holders, so they cannot protect an update.
        if is_blocking and type(self) is Lock and self.limit == 1:
            self._context.check_exclusive_lock(self)
        if is_block and self._block is None:
            self._block = begin_block(self, is_blocking)

    def _end_block(self) -> None:
        block, self._block = self._block, None
        if block is not None:
            block.end()

    async def _acquire(self) -> int:
        self._releasing = None
        self._in_loop = self._runtime.threadsafe()
        self._context.state.resources[self] = None
        deadline = self._runtime.seconds() + self.wait if self.wait else None
        try:
            while not await self._queue_up(deadline):
                self._runtime.log.info("lost the place in the queue for {name}", name=self.name)
        except GeneratorExit:
            self._in_loop(lambda: self._runtime.spawn(self.release()))
            raise
        except LockTimeout as refusal:
            raise await self._give_up(refusal) from None
        except OutcomeUnknown as error:
            await self._release(NAMING_SECONDS)
            # The outcome is known after all, because any key of this request gets deleted.
            raise Unavailable(
                f"no node responded to the request for {self.title}: {error}"
            ) from error
        except BaseException:
            await self.release()
            raise
        return self.token

    async def _give_up(self, refusal: LockTimeout) -> LockTimeout:
        """Leave the queue after a timeout, and return the error to raise.

        The error is a LockTimeout that names the holders, or LockUnavailable if no node responded.
        """
        runtime = self._runtime
        place = self._place
        was_behind = place is not None and place.token != 0 and not place.is_first
        seconds = ANSWER_SECONDS if was_behind and self.wait else NAMING_SECONDS
        reading = runtime.start(
            read_other_holders(self._calls, runtime, self.name, self.key, seconds)
        )
        try:
            await self._release(ANSWER_SECONDS)
            holders = await reading.join()
        finally:
            reading.cancel()
        is_busy = bool(holders) or (was_behind and holders is not None)
        if self.wait and not is_busy:
            return LockUnavailable(
                f"no node responded in time, so {self.title} was not acquired within "
                f"{self.wait:g} s; it may be free"
            )
        holders = holders or []
        named = LockTimeout(f"{refusal}{describe(holders)}")
        named.holders = tuple(map(value_of, holders))
        return named

    async def release(self) -> None:
        """Release the lock.

        This method returns within five seconds and never raises an error.  The release goes ahead
        even if the call is cancelled.  If no node is reachable, the client keeps trying in the
        background.
        """
        await self._release(RELEASE_SECONDS)

    async def _release(self, seconds: float) -> None:
        self._check()
        self._end_block()
        was_held = bool(self.token)
        valid_for = self._lease.seconds_left if self._lease else 0.0
        self._acquired = False
        self.token = 0
        self._loss_waiters = {}
        if self._place is not None and self._releasing is None:
            self._releasing = self._runtime.start(self._leave(self._place, was_held, valid_for))
        self._changed.notify()
        if self._releasing is not None:
            timer = self._runtime.call_later(min(self.ttl, seconds), self._releasing.cancel)
            try:
                await self._releasing.finish()
            finally:
                timer.cancel()

    async def _leave(self, place: Place, was_held: bool, valid_for: float) -> None:
        valid_until = self._runtime.seconds() + valid_for
        self._place = None
        if self._guarding is not None:
            self._guarding.cancel()
        try:
            # A missing key counts as a lost lock only until ``valid_until``.  After that, the lease
            # may have expired simply because the release was slow.
            if not await place.leave(was_held) and self._runtime.seconds() < valid_until:
                self._report_loss("its key was removed")
        except (UringError, self._runtime.Cancelled) as error:  # Cancelled means that it timed out
            log = self._runtime.log
            log.info("could not release {name} yet: {error}", name=self.name, error=error)

    async def _dispose(self) -> None:
        """Stop waiting for the lock, or stop renewing its lease, because the client is closing.

        If the lock is held, its lease is not revoked, because the holder's work may still be
        running.
        """
        if self.token and not self._is_left:
            assert self._place is not None and self._guarding is not None
            self._place.lease.stop()
            self._place.close()
            self._guarding.cancel()
            self._lose("the client was closed")
        else:
            await self.release()  # interrupts a pending acquire()

    async def _queue_up(self, deadline: float | None) -> bool:
        """Join the queue with a new lease, and wait for the lock.

        Returns True once the lock is acquired, or False if the lease or key was lost while waiting.
        """
        runtime = self._runtime
        witness = self._context.witness if self.witness else None
        calls = self._calls = self._context.lease_calls(self.ttl)
        self._lease = HeldLease(calls, runtime, self.ttl, self._lose, witness)
        on_gone = partial(self._lose, "its key was removed")
        about = self._context, self.name, self._lease, on_gone
        self._place = place = Place(*about) if self.limit == 1 else SharedPlace(*about, self.limit)
        self._guarding = guarding = runtime.start(self._follow(place), self._changed.notify)

        def is_over() -> bool:
            is_lost = place.is_gone or place.lease.is_lost
            return bool(self.token or guarding.is_done or is_lost or self._releasing)

        left = None if deadline is None else deadline - runtime.seconds()
        if not await self._changed.until(is_over, left):
            raise LockTimeout(f"the lock {self.name!r} was not free within {self.wait:g} s")
        if self._releasing is not None:
            raise runtime.Cancelled
        if not self.token:
            if guarding.is_done:
                guarding.result()
            guarding.cancel()
            place.close()
            place.lease.discard()
        return bool(self.token)

    async def _follow(self, place: Place) -> None:
        """Join the queue, wait for the lock, and then watch for the deletion of its key."""
        await place.enter(self.value)
        while not (place.is_first or place.is_gone):
            if self.wait == 0:
                raise LockTimeout(f"another process has the lock {self.name!r}")
            await place.advance()
        if place.is_gone or not place.lease.seconds_left or self._releasing is not None:
            return
        self.token = place.token
        self._acquired = True
        self._changed.notify()
        # If watching the key fails, keep the lock: lease renewals still detect a loss.
        with suppress(UringError):
            while self._acquired:
                await place.advance()

    def _check(self) -> None:
        if self._acquired and self._lease is not None:
            self._lease.check()

    def _lose(self, reason: str) -> None:
        if self._acquired:
            self._acquired = False
            self._note_removal()
            self._report_loss(reason)
        else:
            self._changed.notify()

    def _report_loss(self, reason: str) -> None:
        if self._loss is None:
            if self._end_interrupts is None:
                self._runtime.log.warn("{lock} is lost: {reason}", lock=self.title, reason=reason)
            FencedKey._lose(self, reason)
