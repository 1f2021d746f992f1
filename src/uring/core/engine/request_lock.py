"""The lock with which conflicting requests on one node take turns."""

from collections.abc import Awaitable, Callable
from typing import Literal

from twisted.internet.defer import Deferred, DeferredLock, succeed

from uring.errors import Overloaded

WAITING_MAX = 10_000


class RequestLock(DeferredLock):
    """A lock for ``async with`` that resumes no waiter when its holder is garbage collected."""

    _releases = 0

    def release(self) -> None:
        # A waiter can finish as soon as it is resumed, as on a node without a leader.  Let the
        # outermost call resume the next one, or a long queue would overflow the stack.
        self._releases += 1
        if self._releases == 1:
            while self._releases:
                super().release()
                self._releases -= 1

    def __aexit__(self, kind: object, *error: object) -> Deferred[Literal[False]]:
        if kind is not GeneratorExit:  # or the garbage collector is closing the waiters, too
            self.release()
        return succeed(False)


async def in_turn[T](
    locks: dict[str, DeferredLock], name: str, work: Callable[[], Awaitable[T]]
) -> T:
    """Run ``work`` under the lock ``name``, which is kept in ``locks`` only while it is in use."""
    lock = locks.setdefault(name, RequestLock())
    if len(lock.waiting) >= WAITING_MAX:
        raise Overloaded(f"too many requests are waiting to change {name!r}; try again later")
    try:
        async with lock:
            return await work()
    finally:
        if not lock.locked and locks.get(name) is lock:
            del locks[name]
