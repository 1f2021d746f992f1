"""Reuses threads for short blocking work."""

from __future__ import annotations

from collections.abc import Callable
from queue import Empty, SimpleQueue
from typing import TypeAlias

InThread: TypeAlias = Callable[[Callable[[], None]], None]
IDLE_SECONDS = 1.0


class ReusedThreads:
    """Threads that wait a moment for more work: starting one takes longer than a short job.

    Work never waits for a free thread.
    """

    def __init__(self, in_new_thread: InThread) -> None:
        self._in_new_thread = in_new_thread
        self._idle: dict[SimpleQueue[Callable[[], None]], bool] = {}

    def run(self, work: Callable[[], None]) -> None:
        try:
            inbox, _ = self._idle.popitem()  # the newest, so that surplus threads end
        except KeyError:
            inbox = SimpleQueue()
            self._in_new_thread(lambda: self._serve(inbox))
        inbox.put(work)

    def _serve(self, inbox: SimpleQueue[Callable[[], None]]) -> None:
        while True:
            try:
                work = inbox.get(timeout=IDLE_SECONDS)
            except Empty:
                if self._idle.pop(inbox, False):  # otherwise, work is on its way
                    return
            else:
                work()
                self._idle[inbox] = True
