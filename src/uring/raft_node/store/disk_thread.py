"""A worker thread for disk I/O, so that the reactor does not block on the disk."""

import math
import queue
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial

from attrs import define, field
from msgspec import Struct
from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IReactorFromThreads
from twisted.python.failure import Failure

_Report = Callable[[], None]
"""A callable that passes a finished job's result to the job's ``done`` callback."""


class Job(Struct, frozen=True):
    """A disk operation in two steps: a blocking write, and a callback when it has finished.

    ``write`` is called once in a disk thread, and raises :exc:`StoreFailed` on a disk error.
    ``done`` is then called in the reactor thread.
    """

    write: Callable[[], object]
    done: Callable[[], None] = lambda: None


@define(eq=False)
class DiskThread:
    """Runs jobs one at a time in a dedicated thread, in the order they were submitted.

    Call all methods from the reactor thread.  ``clock`` returns a monotonic time in seconds.
    """

    _reactor: IReactorFromThreads
    _name: str = "disk"
    _clock: Callable[[], float] = time.monotonic
    _lead_seconds: float = math.inf
    """After working for this long, the thread waits until the reactor has handled its results.

    The reactor handles all waiting results in one iteration.  If they are as slow to handle as to
    produce, its iterations would otherwise get longer and longer.
    """
    last_duration: float = field(default=0.0, init=False)
    """The duration of the last job in seconds."""
    _started: float | None = field(default=None, init=False)
    _jobs: queue.SimpleQueue[Callable[[], _Report] | None] = field(
        factory=queue.SimpleQueue, init=False
    )
    """The queued jobs.  A None in the queue tells the thread to exit."""
    _results: queue.SimpleQueue[_Report] = field(factory=queue.SimpleQueue, init=False)
    _is_awaited: bool = field(default=False, init=False)
    pending: int = field(default=0, init=False)
    """The number of submitted jobs whose ``done`` callback has not been called yet."""
    _thread: threading.Thread | None = field(default=None, init=False)
    _stopped: Deferred[None] | None = field(default=None, init=False)

    def submit[T](self, fn: Callable[[], T], done: Callable[[T | Failure], None]) -> None:
        """Run ``fn()`` in the thread, then ``done(result or Failure)`` in the reactor thread.

        Raises :exc:`RuntimeError` if :meth:`stop` has been called.
        """
        if self._stopped is not None:
            raise RuntimeError("the disk thread is stopped")
        if self._thread is None:
            # Use a daemon thread, so that a hung disk cannot keep the process from exiting.
            self._thread = threading.Thread(target=self._work, name=self._name, daemon=True)
            self._thread.start()
        self.pending += 1
        self._jobs.put(partial(_run, fn, done))

    def wait(self, seconds: float) -> None:
        """Block until the pending job finishes, but for at most ``seconds``.

        If the job finishes in time, its ``done`` callback is called before this method returns.
        Exactly one job must be pending.
        """
        self._is_awaited = True
        with suppress(queue.Empty):
            self._results.put(self._results.get(timeout=seconds))
        self._is_awaited = False
        self._finish()

    def busy_since(self) -> float | None:
        """Return the ``clock`` time at which the running job started, or None if idle."""
        return self._started

    def stop(self) -> Deferred[None]:
        """Stop accepting jobs.  The Deferred fires once all jobs are done and the thread exits."""
        if self._stopped is None:
            self._stopped = Deferred()
            if self._thread is None:
                self._stopped.callback(None)
            else:
                self._jobs.put(None)
        return self._stopped

    def _work(self) -> None:
        lead = 0.0
        while (job := self._jobs.get()) is not None:
            started = self._started = self._clock()
            report = job()
            self.last_duration = self._clock() - started
            self._started = None
            self._results.put(report)
            if not self._is_awaited:
                self._reactor.callFromThread(self._finish)
            lead += self.last_duration
            if lead >= self._lead_seconds:
                self._wait_for_reactor()
                lead = 0.0
        self._reactor.callFromThread(self._end)

    def _wait_for_reactor(self) -> None:
        caught_up = threading.Event()
        self._reactor.callFromThread(caught_up.set)
        caught_up.wait()

    def _finish(self) -> None:
        if not self._results.empty():
            report = self._results.get()
            self.pending -= 1
            report()

    def _end(self) -> None:
        assert self._thread is not None
        self._thread.join()
        self.stop().callback(None)


def _run[T](fn: Callable[[], T], done: Callable[[T | Failure], None]) -> _Report:
    try:
        return partial(done, fn())
    except BaseException:
        return partial(done, Failure())
