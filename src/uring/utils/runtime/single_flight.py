"""Keeps many concurrent callers from each sending the same request."""

from collections.abc import Awaitable, Callable, Hashable

from uring.utils.runtime.base import Runtime, Task


class SingleFlight:
    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self._running: dict[Hashable, Task[None]] = {}

    async def run(
        self,
        key: Hashable,
        is_needed: Callable[[], bool],
        work: Callable[[], Awaitable[None]],
        patience: float,
    ) -> None:
        """Await ``work()``, unless another caller's work with the same key makes it needless.

        Wait up to ``patience`` seconds for that work.  Its error or cancellation affects only its
        own caller.
        """
        if is_needed() and key in self._running:
            await self._running[key].wait(patience)
        if is_needed():
            # As the task's first waiter, this caller continues before the others.
            task = self._running[key] = self._runtime.start(work())
            try:
                await task.join()
            finally:
                self._running.pop(key, None)
