"""Starts a worker's tasks.  A vnode has one at a time, because a task must claim it first."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator

from uring.client.named_rings.tasks.changes import Changes
from uring.client.named_rings.tasks.retries import Retries
from uring.client.workers.errors import SessionEnded, StepFailed
from uring.errors import UringError
from uring.utils.runtime.base import Runtime


class Claims:
    def __init__(self, runtime: Runtime, changes: Changes) -> None:
        self._runtime = runtime
        self._changes = changes
        self._claimed: set[int] = set()
        self._arriving: set[int] = set()
        self._tasks = 0

    def __contains__(self, vnode: int) -> bool:
        return vnode in self._claimed

    def __iter__(self) -> Iterator[int]:
        return iter(self._claimed)

    def __len__(self) -> int:
        return len(self._claimed)

    @property
    def has_tasks(self) -> bool:
        """Whether any task is running, even one that has claimed no vnode."""
        return bool(self._tasks)

    def claim(self, vnodes: Collection[int]) -> None:
        self._claimed.update(vnodes)
        self._tasks += 1

    def release(self, vnodes: Collection[int]) -> None:
        self._claimed.difference_update(vnodes)
        self._arriving.difference_update(vnodes)
        self._tasks -= 1
        self._changes.touch(vnodes)

    def start(self, vnodes: Collection[int], work: Callable[[], Awaitable[None]]) -> None:
        """Claim ``vnodes``, and run ``work`` in the background."""

        async def run() -> None:
            try:
                # Twisted would start the work inside its caller, and could finish it there.
                await self._runtime.sleep(0)
                await work()
            except SessionEnded:
                pass
            finally:
                self.release(vnodes)

        self.claim(vnodes)
        self._runtime.spawn(run())

    def is_arriving(self, vnode: int) -> bool:
        """Return whether the vnode is claimed by a transfer that may make this worker its owner."""
        return vnode in self._arriving

    def expect(self, vnodes: Iterable[int]) -> None:
        self._arriving.update(vnodes)

    def stop_expecting(self, vnodes: Iterable[int]) -> None:
        self._arriving.difference_update(vnodes)
        self._changes.notify()


class WorkerTasks:
    """Runs the tasks that concern the whole worker, each one at a time and with backoff."""

    def __init__(self, claims: Claims, retries: Retries) -> None:
        self._claims = claims
        self._retries = retries
        self._running: set[str] = set()

    def start_if_due(
        self, title: str, is_needed: bool, work: Callable[[], Awaitable[None]]
    ) -> None:
        """Start ``work`` if it is needed and due.  ``title`` names the task in error messages."""

        async def run() -> None:
            try:
                await work()
                self._retries.forget(title)
            except (StepFailed, UringError) as error:
                self._retries.fail(title, f"{title} cannot be stored: {error}")
            finally:
                self._running.discard(title)

        if title in self._running:
            return
        if not is_needed:
            self._retries.forget(title)
        elif self._retries.is_due(title):
            self._running.add(title)
            self._claims.start((), run)
