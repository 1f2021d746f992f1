"""Replaces ``add_reader``, which asyncio's default loop on Windows lacks."""

from asyncio import AbstractEventLoop
from collections.abc import Callable
from contextlib import suppress
from selectors import EVENT_READ

from uring.utils.runtime.threaded import process_loop


class ProactorReader:
    """Waits for a socket in the blocking client's thread, and calls ``read`` in ``loop``."""

    def __init__(self, loop: AbstractEventLoop, descriptor: int, read: Callable[[], None]) -> None:
        self._loop = loop
        self._descriptor = descriptor
        self._read = read
        self._watcher = process_loop()
        self._is_stopped = False
        self._watcher.call(self._watch)

    def stop(self) -> None:
        self._is_stopped = True
        self._watcher.call(lambda: self._watcher.unwatch(self._descriptor))

    def _watch(self) -> None:
        if not self._is_stopped:
            self._watcher.watch(self._descriptor, EVENT_READ, self._on_ready)

    def _on_ready(self, events: int) -> None:
        if not self._is_stopped:  # or the number may belong to another socket
            self._watcher.unwatch(self._descriptor)  # it stays readable until ``read`` has run
            with suppress(RuntimeError):  # the loop is closed
                self._loop.call_soon_threadsafe(self._deliver)

    def _deliver(self) -> None:
        try:
            if not self._is_stopped:
                self._read()
        finally:
            self._watcher.call(self._watch)
