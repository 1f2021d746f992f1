"""Calls a worker's :class:`BackupSource` in threads."""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeVar

from uring.client.named_rings.errors import BackupError
from uring.client.named_rings.orders.source import BackupSource
from uring.client.named_rings.resources import Resources
from uring.client.workers.errors import StepFailed

T = TypeVar("T")
_INTERRUPT_SECONDS = 0.1


class SourceCalls:
    """The calls raise StepFailed."""

    def __init__(self, resources: Resources) -> None:
        self._resources = resources
        self._source = resources.storage.link.source
        self._is_reading = False
        self._is_open = False

    @property
    def has_source(self) -> bool:
        return self._source is not None

    async def run(self, call: Callable[[BackupSource], T]) -> T:
        if (source := self._source) is None:
            raise StepFailed("this worker has no backup; pass backup= to its FolderStorage")
        try:
            return await self._resources.storage.in_thread(lambda: call(source))
        except (BackupError, OSError) as error:
            raise StepFailed(str(error)) from error
        except self._resources.runtime.Cancelled:
            raise
        except Exception as error:
            raise StepFailed(f"unexpected {type(error).__name__}: {error}") from error

    async def read_backup(
        self, call: Callable[[BackupSource], T], is_wanted: Callable[[], bool]
    ) -> T:
        """Run one call at a time.  A hanging backup must not delay the next join, or an exit."""
        changes = self._resources.changes
        while self._is_reading:
            await changes.wait(_INTERRUPT_SECONDS)
        self._is_reading = True
        self._is_open = True
        try:
            task = self._resources.runtime.start(self.run(call), changes.wake)
            await changes.until(lambda: task.is_done or not is_wanted())
            while not await task.wait(_INTERRUPT_SECONDS):
                if self._source is not None:
                    self._source.interrupt()
            return task.result()
        finally:
            self._is_reading = False

    def release(self) -> None:
        """End the child process in the background, because nothing needs it now."""
        if self._is_open and self.has_source and not self._is_reading:
            self._is_open = False
            self._is_reading = True
            self._resources.claims.start((), self._close)

    async def _close(self) -> None:
        try:
            await self.run(lambda source: source.close())
        finally:
            self._is_reading = False
