"""Shares the reactor thread fairly among clients.

Busy clients are served round-robin, each for a short time slice, and new clients go first.  The
total time for clients in each reactor iteration is limited, so that peer messages and timers are
not delayed.  No request is rejected: a waiting client's socket is simply not read, which applies
backpressure.
"""

from collections import deque
from collections.abc import Callable
from typing import Any

from attrs import define, field

ITERATION_SECONDS = 0.01
"""The time budget for all clients in one reactor iteration.

It is a tenth of Raft's heartbeat interval, so that heartbeats are not delayed noticeably.
"""
WAITING_SECONDS = ITERATION_SECONDS / 2
"""The part of the time budget that queued clients may use.  The rest is left for new requests."""
SLICE_SECONDS = 0.001
"""One client's time slice while others are waiting, enough for about 30 small requests."""


@define(eq=False)
class FairShare:
    """Tracks the reactor time that clients use, and queues clients that exceed their share.

    Bracket any work for a client with :meth:`enter` and :meth:`leave`.  If ``enter`` returns False,
    or :attr:`is_over` becomes true, pass the remaining work to :meth:`later`.
    """

    _clock: Any
    _spent: float = field(default=0.0, init=False)
    """The seconds spent on clients since :meth:`_serve_waiting` last reset the budget."""
    _depth: int = field(default=0, init=False)
    _began: float = field(default=0.0, init=False)
    _end: float = field(default=0.0, init=False)
    """The time at which the current client's slice ends."""
    _new: deque[Callable[[], None]] = field(factory=deque, init=False)
    """The callbacks of the clients that are waiting for their first time slice."""
    _waiting: deque[Callable[[], None]] = field(factory=deque, init=False)
    """The callbacks of the clients that have used up a time slice and are waiting for another."""
    _is_called: bool = field(default=False, init=False)

    def enter(self) -> bool:
        """Start work for a client, or return False if it must wait.  Calls may be nested."""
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
            # Resetting the time budget costs a delayed call, so don't do it in every reactor
            # iteration.  Let short iterations add up until half of the budget is spent.
            if self._spent >= ITERATION_SECONDS / 2:
                self._schedule()

    @property
    def is_over(self) -> bool:
        """Whether the current client's time slice is used up."""
        return bool(self._clock.seconds() >= self._end)

    def later(self, go_on: Callable[[], None], is_new: bool) -> None:
        """Queue ``go_on`` to be called when the client gets a time slice.

        ``is_new`` is true if the client has not had a slice yet, which puts it ahead of the others.
        """
        (self._new if is_new else self._waiting).append(go_on)
        self._schedule()

    def _schedule(self) -> None:
        if not self._is_called:
            self._is_called = True
            self._clock.callLater(0, self._serve_waiting)

    def _serve_waiting(self) -> None:
        """Reset the budget, and serve the queued clients."""
        self._is_called = False
        self._spent = 0.0
        try:
            for queue in (self._new, self._waiting):
                for _ in range(len(queue)):  # clients that need more time are appended again
                    # Check the budget only after the call, so that each queue serves at least one
                    # client.  Otherwise new clients could starve those in the second queue.
                    queue.popleft()()
                    if self._spent >= WAITING_SECONDS:
                        break
        finally:  # keep serving the other clients even if one callback raises
            if self._new or self._waiting:
                self._schedule()


class TurnTaking:
    """A mixin for a protocol that parses its input only during its time slices."""

    connected: int
    turns: FairShare
    _unread: bytes | bytearray = b""
    """Received data that hasn't been parsed yet."""
    _is_queued = False
    """Whether parsing is postponed while other clients are served."""

    def _parse(self, data: bytes) -> bytes:
        """Handle ``data`` until the time slice is over, and return the rest for the next one."""
        raise NotImplementedError

    def _regulate(self) -> None:
        """Pause or resume reading, because ``_is_queued`` has changed."""
        raise NotImplementedError

    def _take_turn(self, data: bytes) -> None:
        if self._is_queued:
            self._unread += data
        elif not self.turns.enter():
            self._queue(data, is_new=True)
        else:
            try:
                rest = self._parse(data)
            finally:
                self.turns.leave()
            if rest and self.connected:
                self._queue(rest)

    def _queue(self, data: bytes, is_new: bool = False) -> None:
        self._unread = bytearray(data)
        self._is_queued = True
        self._regulate()
        self.turns.later(self._have_turn, is_new)

    def _have_turn(self) -> None:
        self._is_queued = False
        if self.connected:
            self._continue_parsing()

    def _continue_parsing(self) -> None:
        data, self._unread = bytes(self._unread), b""
        self._regulate()
        self._take_turn(data)
