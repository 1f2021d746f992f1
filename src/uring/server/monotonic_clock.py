"""Timers that do not depend on the wall clock."""

import heapq
import math
import threading
import time
from collections.abc import Callable
from functools import partial
from itertools import count
from typing import Any

from twisted.internet.base import DelayedCall
from twisted.logger import Logger
from zope.interface import directlyProvides, providedBy

_CLOCK = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)
CHECK_SECONDS = 0.1
"""How often a background thread checks for overdue timers.  If the wall clock is set back, timers
are delayed by at most about this long."""
CANCELLED_MIN = 50
"""Cancelled calls are removed from the heap of delayed calls once there are more than this many and
they make up more than half of the heap."""

# The UnhandledErrors observer must stop the node when a timer raises an exception.  That observer
# ignores uring's own loggers, so this logger uses Twisted's namespace.
_log = Logger(namespace="twisted.internet")


def monotonic_seconds() -> float:
    """Return the monotonic time in seconds, counting time spent in system suspend if possible.

    If the clock paused during a suspend, a resumed node couldn't tell that its state may be stale.
    """
    return time.clock_gettime(_CLOCK)


def use_monotonic_time(reactor: Any) -> None:
    """Switch ``reactor`` to the monotonic clock, including calls that are already scheduled.

    Twisted uses ``time.time`` by default.  If the wall clock were set back by an hour, no heartbeat
    or timeout would fire for an hour.
    """
    now = reactor.seconds()
    pending = [(call, call.getTime() - now) for call in reactor.getDelayedCalls()]
    # The partial is equivalent to monotonic_seconds(), but saves a Python function call.  That
    # matters because a single put request reads the clock 25 times.
    reactor.seconds = partial(time.clock_gettime, _CLOCK)
    for call, remaining in pending:
        call.seconds = monotonic_seconds
        call.reset(max(0.0, remaining))


class MonotonicReactor:
    """A reactor proxy whose ``seconds`` and ``callLater`` use a monotonic clock.

    Unlike :func:`use_monotonic_time`, it doesn't modify the wrapped reactor.

    Twisted's timers use the wall clock.  Setting the wall clock forward would expire leases early,
    and setting it back would stop heartbeats.  This class therefore keeps delayed calls in its own
    heap, and runs the calls from a single reactor timer.

    Setting the wall clock back still delays that one timer.  A background thread detects the delay,
    and uses ``callFromThread`` to make the reactor run the due calls.
    """

    def __init__(self, reactor: Any, seconds: Callable[[], float] = monotonic_seconds) -> None:
        self._reactor = reactor
        self.seconds = seconds
        self._calls: list[tuple[float, int, DelayedCall]] = []
        """A heap of (due time, sequence number, call).  A call that was reset to an earlier time
        appears more than once."""
        self._order = count()
        self._cancelled = 0
        self._timer: Any = None
        self._due = math.inf
        """The monotonic time at which ``_timer`` should fire."""
        self._stopped = threading.Event()
        directlyProvides(self, providedBy(reactor))

    def __getattr__(self, name: str) -> Any:
        return getattr(self._reactor, name)

    def start(self) -> None:
        """Start the thread that detects overdue timers after a wall clock change."""
        threading.Thread(target=self._watch, name="uring-clock", daemon=True).start()

    def stop(self) -> None:
        """Discard all pending calls, and ignore any that are scheduled later."""
        self._stopped.set()
        self._calls.clear()
        self._set_timer(math.inf)

    def callLater(
        self, delay: float, function: Callable[..., Any], *args: Any, **kwargs: Any
    ) -> DelayedCall:
        """See IReactorTime."""
        due = self.seconds() + delay
        call = DelayedCall(due, function, args, kwargs, self._cancel, self._add, self.seconds)
        self._add(call)
        return call

    def getDelayedCalls(self) -> list[DelayedCall]:
        """See IReactorTime."""
        return list({id(call): call for _, _, call in self._calls if call.active()}.values())

    def _add(self, call: DelayedCall) -> None:
        if not self._stopped.is_set():
            heapq.heappush(self._calls, (call.getTime(), next(self._order), call))
            if call.getTime() < self._due:
                self._set_timer(call.getTime())

    def _cancel(self, call: DelayedCall) -> None:
        self._cancelled += 1
        if self._cancelled > max(CANCELLED_MIN, len(self._calls) // 2):
            self._cancelled = 0
            self._calls = [entry for entry in self._calls if entry[2].active()]
            heapq.heapify(self._calls)

    def _set_timer(self, due: float) -> None:
        if self._timer is not None and self._timer.active():
            self._timer.cancel()
        self._due = due
        self._timer = None
        if due < math.inf:
            self._timer = self._reactor.callLater(max(0.0, due - self.seconds()), self.run_due)

    def run_due(self) -> None:
        """Run the calls that are due.  Any calls they schedule wait for a later iteration."""
        now = self.seconds()
        first_new = next(self._order)
        while self._calls and self._calls[0][:2] < (now, first_new):
            _, _, call = heapq.heappop(self._calls)
            if not call.active():
                continue
            if call.getTime() > now:  # The call was reset to a later time.
                self._add(call)
                continue
            call.called = 1
            try:
                call.func(*call.args, **call.kw)
            except Exception:
                _log.failure("unhandled error in a timer")
        self._set_timer(self._calls[0][0] if self._calls else math.inf)

    def _watch(self) -> None:
        # ``is_asked`` is set while a call to run() is queued in the reactor.  It prevents more
        # calls from piling up while the reactor is blocked.
        is_asked = threading.Event()

        def run() -> None:
            is_asked.clear()
            self.run_due()

        while not self._stopped.wait(CHECK_SECONDS):
            if self._due < self.seconds() and not is_asked.is_set():
                is_asked.set()
                self._reactor.callFromThread(run)
