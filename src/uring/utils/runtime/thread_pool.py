"""Reuses threads for short blocking work."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from queue import Empty, SimpleQueue
from typing import TypeAlias

InThread: TypeAlias = Callable[[Callable[[], None]], None]
IDLE_SECONDS = 1.0


class ReusedThreads:
    """Threads that wait a moment for more work: starting one takes longer than a short job.

    Work never waits for a free thread.  The threads share one queue, so that one of them can do
    several short jobs in a row, without a switch between threads for each.
    """

    def __init__(self, in_new_thread: InThread) -> None:
        self._in_new_thread = in_new_thread
        self._queue: SimpleQueue[Callable[[], None]] = SimpleQueue()
        self._idle: list[None] = []
        """One element for each waiting thread for which no work is on its way."""

    def run(self, work: Callable[[], None]) -> None:
        if not self._take_idle():
            self._in_new_thread(self._serve)
        self._queue.put(work)

    def prepare(self, seconds: float) -> None:
        """Start a thread for work that will come within ``seconds``."""
        with suppress(RuntimeError):  # there are too many threads, which the work will report
            self._in_new_thread(partial(self._serve, seconds + IDLE_SECONDS))
            self._idle.append(None)

    def _take_idle(self) -> bool:
        try:
            self._idle.pop()
        except IndexError:
            return False
        return True

    def _serve(self, wait: float = IDLE_SECONDS) -> None:
        while True:
            try:
                work = self._queue.get(timeout=wait)
            except Empty:
                if self._take_idle():
                    return
            else:
                work()
                wait = IDLE_SECONDS
                self._idle.append(None)
