"""Reuses threads for short blocking work."""

import queue
from collections.abc import Callable
from contextlib import suppress
from functools import partial

from uring.utils.runtime.monkey_patching import for_threads

type InThread = Callable[[Callable[[], None]], None]
IDLE_SECONDS = 1.0


class ReusedThreads:
    """An unbounded thread pool, in which work never waits for a free thread.

    Idle threads are kept for a while, because starting a thread takes longer than a short job.  All
    threads take jobs from one queue, so a thread that finishes a job can run the next one without a
    context switch.
    """

    def __init__(self, in_new_thread: InThread) -> None:
        self._in_new_thread = in_new_thread
        # gevent's queue does not wake a waiter in another native thread.
        self._queue: queue.SimpleQueue[Callable[[], None]] = for_threads(queue, "SimpleQueue")()
        self._idle: list[None] = []
        """The list's length is the number of idle threads that are available for new work.

        A list serves as the counter because ``append`` and ``pop`` are atomic.
        """

    def run(self, work: Callable[[], None]) -> None:
        if not self._take_idle():
            self._in_new_thread(self._serve)
        self._queue.put(work)

    def prepare(self, seconds: float) -> None:
        """Start a thread in advance for work that is expected within ``seconds``."""
        with suppress(RuntimeError):  # too many threads; run() will raise the error later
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
            except queue.Empty:
                if self._take_idle():
                    return
            else:
                work()
                wait = IDLE_SECONDS
                self._idle.append(None)
