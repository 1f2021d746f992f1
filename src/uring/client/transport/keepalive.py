"""Detects whether the node at the other end of a connection is still alive."""

import math
from collections.abc import Callable

from uring.utils.runtime.base import Cancellable, Runtime
from uring.utils.runtime.step_timer import StepTimer

LATE_SECONDS = 0.4
"""How long a connection with a pending call may be silent before it is pinged."""
QUIET_SECONDS = 3.4
"""How long a connection may be silent before it is pinged, if only watches and lock waiters use it.

Leases with the default TTL are renewed more often than this, so their holders need no pings.
"""
SILENT_SECONDS = 0.8
"""How long a ping may go unanswered before the client starts looking for another node."""
DEAD_SECONDS = 1.2
"""How long a ping may go unanswered before the connection is considered dead."""
STEP_SECONDS = 0.2


class Liveness:
    """Pings a connection when data is overdue.  Any incoming byte counts as a sign of life.

    The ``patience`` callback returns how long to wait for data before sending a ping, or None if
    nothing is waiting for the node.  ``on_change`` is called when the connection falls silent or
    recovers, and periodically while it is dead.  All calls on the connection share one timer.
    """

    def __init__(
        self,
        runtime: Runtime,
        ping: Callable[[], None],
        patience: Callable[[], float | None],
        on_change: Callable[[], None],
    ) -> None:
        self.is_silent = False
        """Whether a pong is overdue, in which case the client should switch connections."""
        self._runtime = runtime
        self._seconds = runtime.seconds
        self._ping = ping
        self._patience = patience
        self._on_change = on_change
        self._since = 0.0
        self._is_asked = False
        """Whether a message was sent since data last arrived, even if its caller has given up."""
        self._timeouts: int | None = None
        """How many times the wait for a pong has timed out, or None if no ping is outstanding."""
        self._timer: Cancellable | None = None
        self._timer_at = math.inf

    @property
    def is_dead(self) -> bool:
        """Whether the connection has been silent for so long that watches cannot rely on it."""
        return self._timeouts is not None and self._timeouts > 1

    def asked(self) -> None:
        """Record that a message was sent, so that the node is now expected to respond."""
        if not self._is_asked:
            self._is_asked = True
            self._since = self._seconds()
            if self._timeouts is not None:
                if self._timer is None:
                    self._wait_for_pong()
            elif self._timer_at > self._since + LATE_SECONDS:
                self._check_after(LATE_SECONDS)

    def heard(self) -> None:
        self._is_asked = False
        self._since = self._seconds()
        self._timeouts = None
        if self.is_silent:
            self.is_silent = False
            self._on_change()

    def stop(self) -> None:
        """Stop checking the connection until the next call to :meth:`asked`."""
        if self._timer is not None:
            self._timer.cancel()
        self._timer = None
        self._timer_at = math.inf
        self._is_asked = False

    def _check_after(self, seconds: float) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer_at = self._seconds() + seconds
        self._timer = self._runtime.call_later(seconds, self._check)

    def _wait_for_pong(self) -> None:
        waits = {0: SILENT_SECONDS, 1: DEAD_SECONDS - SILENT_SECONDS}
        seconds = waits.get(self._timeouts or 0, DEAD_SECONDS)
        self._timer_at = self._seconds() + seconds
        self._timer = StepTimer(self._runtime, seconds, STEP_SECONDS, self._check)

    def _check(self) -> None:
        self._timer = None
        self._timer_at = math.inf
        if self._timeouts is None:
            self._ping_if_due()
            return
        self._timeouts += 1
        if not self.is_dead or self._patience() is not None:
            self._wait_for_pong()
        self.is_silent = True
        self._on_change()

    def _ping_if_due(self) -> None:
        patience = LATE_SECONDS if self._is_asked else self._patience()
        if patience is None:
            return
        left = self._since + patience - self._seconds()
        if left > STEP_SECONDS / 10:
            self._check_after(left)
        else:
            self._timeouts = 0
            self._wait_for_pong()
            self._ping()
