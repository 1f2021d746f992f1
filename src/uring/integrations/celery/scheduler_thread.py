"""Runs the scheduler's ticks in a background thread.

Celery stops beat by raising SystemExit from a signal handler.  If that happened after a task was
sent but before it was recorded, the task would be sent twice.  A background thread is safe, because
signal handlers run only in the main thread.
"""

from collections.abc import Callable
from contextlib import AbstractContextManager, ExitStack
from queue import Empty, SimpleQueue
from threading import Thread

TICK_SECONDS = 2.0
"""How long a tick waits for the cluster before returning control to Celery.

Ticks must be short, because Celery needs control to record that beat is alive, and to notice that
an embedded beat must stop.
"""
PAUSE_SECONDS = 0.01
"""A tiny delay to return instead of 0, because Celery calls ``sync`` only after a nonzero delay."""
STOP_SECONDS = 3.0
"""How long shutdown waits for the last tick's requests to the cluster and the broker."""


class Ticker:
    """A thread that calls ``tick`` on request.  ``context`` wraps the thread's whole lifetime."""

    def __init__(self, tick: Callable[[], float], context: AbstractContextManager[None]) -> None:
        # SimpleQueue is reentrant, so Celery's signal handler can call stop() even if it has
        # interrupted another operation on the queue.
        self._requests = SimpleQueue[bool]()
        self._results = SimpleQueue[float | BaseException]()
        self._is_busy = False
        self._thread = Thread(
            target=self._work, args=(tick, context), name="uring-beat", daemon=True
        )
        self._thread.start()

    def tick(self, waits_for_cluster: Callable[[], bool]) -> float:
        """Run one tick in the scheduler thread, and return its result.

        If the tick is waiting for an unavailable cluster, return early, and let the next call
        collect the result.  If the tick hangs in a schedule or the broker, block deliberately, so
        that liveness probes fail.
        """
        if not self._is_busy:
            self._is_busy = True
            self._requests.put(True)
        while True:
            try:
                result = self._results.get(timeout=TICK_SECONDS)
                break
            except Empty:
                if waits_for_cluster():
                    return PAUSE_SECONDS
        self._is_busy = False
        if isinstance(result, BaseException):
            raise result
        return result

    def stop(self) -> None:
        self._requests.put(False)
        self._thread.join(STOP_SECONDS)

    def _work(self, tick: Callable[[], float], context: AbstractContextManager[None]) -> None:
        with ExitStack() as stack:
            has_entered = False
            while self._requests.get():
                try:
                    if not has_entered:  # here, so that the caller gets its error too
                        stack.enter_context(context)
                        has_entered = True
                    self._results.put(tick())
                except BaseException as error:
                    self._results.put(error)
