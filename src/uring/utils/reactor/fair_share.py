"""Fair sharing of the reactor thread among clients.

A client with many requests is served for a short slice of time, then the next one.  New clients
take precedence.  The time for all clients is limited, so that peers and timers are not delayed.  No
request is refused: the sockets of waiting clients are not read, which slows these clients down.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Any

from attrs import define, field

ITERATION_SECONDS = 0.01
"""The time for all clients in one iteration of the reactor: a tenth of a heartbeat."""
WAITING_SECONDS = ITERATION_SECONDS / 2
"""The part of that time for waiting clients; the rest is for new requests."""
SLICE_SECONDS = 0.001
"""The time for one client while others wait: about 30 small requests."""


@define(eq=False)
class FairShare:
    """The time that clients may use.

    Work for a client starts with :meth:`enter` and ends with :meth:`leave`.  If ``enter`` returns
    False, or :attr:`is_over` becomes true, the remaining work is passed to :meth:`later`.
    """

    _clock: Any
    _spent: float = field(default=0.0, init=False)
    """The time used since :meth:`_serve_waiting`."""
    _depth: int = field(default=0, init=False)
    _began: float = field(default=0.0, init=False)
    _end: float = field(default=0.0, init=False)
    """The end of the current slice."""
    _new: deque[Callable[[], None]] = field(factory=deque, init=False)
    """The clients that wait for their first slice."""
    _waiting: deque[Callable[[], None]] = field(factory=deque, init=False)
    """The clients that wait for another slice."""
    _is_called: bool = field(default=False, init=False)

    def enter(self) -> bool:
        """Start work for a client, possibly nested; False if it has to wait."""
        now = self._clock.seconds()
        if not self._depth:
            left = ITERATION_SECONDS - self._spent
            if left <= 0:
                return False
            self._began = now
            self._end = now + (min(left, SLICE_SECONDS) if self._waiting or self._new else left)
        elif now >= self._end:
            return False
        self._depth += 1
        return True

    def leave(self) -> None:
        """End the work that :meth:`enter` started."""
        self._depth -= 1
        if not self._depth:
            self._spent += self._clock.seconds() - self._began
            # Short iterations need no call that starts the next one.  Their times add up.
            if self._spent >= ITERATION_SECONDS / 2:
                self._schedule()

    @property
    def is_over(self) -> bool:
        """True if the slice of the current client has ended."""
        return bool(self._clock.seconds() >= self._end)

    def later(self, go_on: Callable[[], None], is_new: bool) -> None:
        """Call ``go_on`` when the client can have its first (``is_new``) or next slice."""
        (self._new if is_new else self._waiting).append(go_on)
        self._schedule()

    def _schedule(self) -> None:
        if not self._is_called:
            self._is_called = True
            self._clock.callLater(0, self._serve_waiting)

    def _serve_waiting(self) -> None:
        """Start a new iteration with the waiting clients."""
        self._is_called = False
        self._spent = 0.0
        try:
            for queue in (self._new, self._waiting):
                for _ in range(len(queue)):  # clients that need more time are appended again
                    queue.popleft()()  # at least one, or new clients could starve the others
                    if self._spent >= WAITING_SECONDS:
                        break
        finally:  # after an error in the work for one client, the others continue
            if self._new or self._waiting:
                self._schedule()
