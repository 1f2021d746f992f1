"""Jobs of a disk, and the thread that runs them, so that the reactor does not have to wait."""

from __future__ import annotations

import queue
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import TypeVar

from attrs import define, field
from msgspec import Struct
from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IReactorFromThreads
from twisted.python.failure import Failure

T = TypeVar("T")
_Report = Callable[[], None]
"""Passes the result of a job to its ``done``."""


class Job(Struct, frozen=True):
    """A task in two steps: ``write`` is called once in a disk thread, then ``done`` in the reactor.

    ``write`` raises :exc:`StoreFailed`.
    """

    write: Callable[[], object]
    done: Callable[[], None] = lambda: None


@define(eq=False)
class DiskThread:
    """Runs jobs one after the other in a thread of its own, in the order they were submitted.

    All methods are for the reactor thread.  ``clock`` returns monotonic seconds.
    """

    _reactor: IReactorFromThreads
    _name: str = "disk"
    _clock: Callable[[], float] = time.monotonic
    last_duration: float = field(default=0.0, init=False)
    """The duration of the last job in seconds."""
    _started: float | None = field(default=None, init=False)
    _jobs: queue.SimpleQueue[Callable[[], _Report] | None] = field(
        factory=queue.SimpleQueue, init=False
    )
    """None ends the thread."""
    _results: queue.SimpleQueue[_Report] = field(factory=queue.SimpleQueue, init=False)
    _is_awaited: bool = field(default=False, init=False)
    pending: int = field(default=0, init=False)
    """The number of submitted jobs whose ``done`` has not been called yet."""
    _thread: threading.Thread | None = field(default=None, init=False)
    _stopped: Deferred[None] | None = field(default=None, init=False)

    def submit(self, fn: Callable[[], T], done: Callable[[T | Failure], None]) -> None:
        """Run ``fn()`` in the thread, then ``done(result or Failure)`` in the reactor thread.

        Raises :exc:`RuntimeError` after :meth:`stop`.
        """
        if self._stopped is not None:
            raise RuntimeError("the disk thread is stopped")
        if self._thread is None:
            # It is a daemon, so that a disk that never answers does not keep the process alive.
            self._thread = threading.Thread(target=self._work, name=self._name, daemon=True)
            self._thread.start()
        self.pending += 1
        self._jobs.put(partial(_run, fn, done))

    def wait(self, seconds: float) -> None:
        """Wait up to ``seconds`` for the only pending job.  If it finishes, call its ``done``."""
        self._is_awaited = True
        with suppress(queue.Empty):
            self._results.put(self._results.get(timeout=seconds))
        self._is_awaited = False
        self._finish()

    def busy_since(self) -> float | None:
        """Return when the running job began, by the clock, or None when idle."""
        return self._started

    def stop(self) -> Deferred[None]:
        """Accept no more jobs.  Fires when all queued jobs are done, and the thread has ended."""
        if self._stopped is None:
            self._stopped = Deferred()
            if self._thread is None:
                self._stopped.callback(None)
            else:
                self._jobs.put(None)
        return self._stopped

    def _work(self) -> None:
        while (job := self._jobs.get()) is not None:
            started = self._started = self._clock()
            report = job()
            self.last_duration = self._clock() - started
            self._started = None
            self._results.put(report)
            if not self._is_awaited:
                self._reactor.callFromThread(self._finish)
        self._reactor.callFromThread(self._end)

    def _finish(self) -> None:
        if not self._results.empty():
            report = self._results.get()
            self.pending -= 1
            report()

    def _end(self) -> None:
        assert self._thread is not None
        self._thread.join()
        self.stop().callback(None)


def _run(fn: Callable[[], T], done: Callable[[T | Failure], None]) -> _Report:
    try:
        return partial(done, fn())
    except BaseException:
        return partial(done, Failure())
