"""Timers that do not depend on the wall clock."""

from __future__ import annotations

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
"""A timer is at most about this late after the wall clock was set back."""
CANCELLED_MIN = 50
"""Cancelled calls are removed if there are more than this, and they are the majority."""

_log = Logger(namespace="twisted.internet")  # errors in timers are not handled: see UnhandledErrors


def monotonic_seconds() -> float:
    """Read a monotonic clock that, if possible, also counts while the machine is suspended.

    Otherwise, a node could not notice after a suspension that its state may be old.
    """
    return time.clock_gettime(_CLOCK)


def use_monotonic_time(reactor: Any) -> None:
    """Let ``reactor`` use the monotonic clock, also for calls that are already scheduled.

    Twisted uses ``time.time``.  If the wall clock were set back by an hour, heartbeats and
    time-outs would stop for an hour.
    """
    now = reactor.seconds()
    pending = [(call, call.getTime() - now) for call in reactor.getDelayedCalls()]
    # The same as monotonic_seconds, without a call in Python: a put reads the clock 25 times.
    reactor.seconds = partial(time.clock_gettime, _CLOCK)
    for call, remaining in pending:
        call.seconds = monotonic_seconds
        call.reset(max(0.0, remaining))


class MonotonicReactor:
    """Has its own ``seconds`` and ``callLater``, and passes the rest on to ``reactor``.

    Unlike :func:`use_monotonic_time`, this does not change the reactor.

    Twisted's timers use the wall clock.  If it were set forward, leases would end too early.  If it
    were set back, heartbeats would stop.  So the calls wait in a heap here, and one timer of the
    reactor runs them.  A thread notices when this timer is late.
    """

    def __init__(self, reactor: Any, seconds: Callable[[], float] = monotonic_seconds) -> None:
        self._reactor = reactor
        self.seconds = seconds
        self._calls: list[tuple[float, int, DelayedCall]] = []
        """A call that was reset to an earlier time has several entries."""
        self._order = count()
        self._cancelled = 0
        self._timer: Any = None
        self._due = math.inf
        """When ``_timer`` should fire."""
        self._stopped = threading.Event()
        directlyProvides(self, providedBy(reactor))

    def __getattr__(self, name: str) -> Any:
        return getattr(self._reactor, name)

    def start(self) -> None:
        """Begin to watch for changes of the wall clock."""
        threading.Thread(target=self._watch, name="uring-clock", daemon=True).start()

    def stop(self) -> None:
        """Drop all calls, also later ones."""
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
        """Run the calls that are due.  Calls that they schedule wait for the next iteration."""
        now = self.seconds()
        first_new = next(self._order)
        while self._calls and self._calls[0][:2] < (now, first_new):
            _, _, call = heapq.heappop(self._calls)
            if not call.active():
                continue
            if call.getTime() > now:  # it was reset to a later time
                self._add(call)
                continue
            call.called = 1
            try:
                call.func(*call.args, **call.kw)
            except Exception:
                _log.failure("a timer has failed")
        self._set_timer(self._calls[0][0] if self._calls else math.inf)

    def _watch(self) -> None:
        is_asked = threading.Event()  # a blocked reactor must not collect calls

        def run() -> None:
            is_asked.clear()
            self.run_due()

        while not self._stopped.wait(CHECK_SECONDS):
            if self._due < self.seconds() and not is_asked.is_set():
                is_asked.set()
                self._reactor.callFromThread(run)
