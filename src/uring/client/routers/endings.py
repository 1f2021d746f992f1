"""The rules by which a key ends.  They do no I/O, and are given the time.

A key ends in a *stop* of its worker, in a *move* of its vnode, or by the *loss* of its lease.  The
application was not written for any of these.  It may ignore a disconnect, and it may be writing in
a thread, which a cancellation would hide but not stop.  So a use is ended in up to three steps:

1. It is *interrupted*: its client is told, and the application gets a disconnect.
2. It is *cancelled*, unless that could leave a change half done.
3. It is *abandoned*: the key's lifespan exits without it.  A move never goes this far, and a
   ``RingRouter`` keeps the key's vnode until the use has returned.

A stop and a move first wait for the uses that would suffer, and serve meanwhile; see :func:`phase`.
A loss interrupts everything immediately.

``stopping.py`` applies these rules to a stop, ``moves.py`` to a move, ``live_key.py`` to a
loss, and ``interruptions.py`` to the calls that any of them has interrupted.
"""

import math
from collections.abc import Collection, Iterable
from enum import Enum, auto

from attrs import define, frozen

from uring.client.routers.options import KeyOptions
from uring.client.routers.uses import Use, UseKind
from uring.utils.backoff import backoff_delay

POLL_SECONDS = 0.1
"""How often the rules are applied while a key ends, because uses change without notice."""
GRACE_SECONDS = 2.0
LASTING_SECONDS = 1.0
"""Once a call has run this long, new requests are served instead of waiting for its end."""
LAST_SECONDS = 5.0
"""A stopping worker admits nothing in the last seconds, so that short requests can finish."""
CANCELLED_SECONDS = 1.0
"""How long a cancelled call has to return."""
LOST_SECONDS = 5.0
"""How long the lifespan of a lost key waits for its uses."""
BACKOFF_SECONDS = 5.0
BACKOFF_FACTOR = 5
BACKOFF_SECONDS_MAX = 600.0

SOCKETS: frozenset[UseKind] = frozenset({"socket"})
LISTENERS: frozenset[UseKind] = SOCKETS | {"events"}
"""These never end by themselves, and their clients reconnect, so waiting for them is pointless."""
_CANCELLABLE: frozenset[UseKind] = LISTENERS | {"read", "download"}
_STREAMS: frozenset[UseKind] = frozenset({"upload", "download", "events"})


def grace(options: KeyOptions) -> float:
    return min(GRACE_SECONDS, options.timeout / 3)


# -- waiting ---------------------------------------------------------------------------------------


class Phase(Enum):
    SERVING = auto()
    """Some use will take a while, so new requests are served."""
    PAUSED = auto()
    """All calls are young, so new requests wait.  One that turns out to be long ends the pause."""
    CLOSED = auto()
    """Only listeners are left, and they are interrupted."""


def _lasting_since(now: float, options: KeyOptions) -> float:
    return now - min(LASTING_SECONDS, grace(options))


def phase(
    uses: Iterable[Use], listeners: frozenset[UseKind], now: float, options: KeyOptions
) -> Phase:
    """Return what keys that are about to end do, as long as they have time to wait."""
    lasting_since = _lasting_since(now, options)
    overdue_since = now - grace(options) - CANCELLED_SECONDS
    found = Phase.CLOSED
    for use in uses:
        kind = use.kind
        if kind not in listeners:
            if kind == "task" or use.began <= lasting_since:
                return Phase.SERVING
            found = Phase.PAUSED
        elif use.interrupted_at <= overdue_since:  # its cleanup can take all of ``timeout``
            return Phase.SERVING
    return found


def serves_after_release(
    uses: Iterable[Use], released_at: float, now: float, options: KeyOptions
) -> bool:
    """Return whether a released key will take so long to end that requests should not wait."""
    lasting_since = _lasting_since(now, options)
    return any(
        use.kind in LISTENERS or use.kind == "task" or max(use.began, released_at) <= lasting_since
        for use in uses
    )


# -- a stop ----------------------------------------------------------------------------------------


@frozen
class Stop:
    """The schedule of a stop, which always reaches the lifespans' exits."""

    options: KeyOptions
    interrupt_at: float = math.inf
    """When ``shutdown_timeout`` has passed.  It is infinite until the worker stops."""

    @property
    def has_begun(self) -> bool:
        return self.interrupt_at < math.inf

    @property
    def close_at(self) -> float:
        options = self.options
        last = min(LAST_SECONDS, options.shutdown_timeout / 2, options.timeout / 2)
        return self.interrupt_at - last

    @property
    def cancel_at(self) -> float:
        return self.interrupt_at + grace(self.options)

    @property
    def abandon_at(self) -> float:
        return self.cancel_at + CANCELLED_SECONDS

    def give_up_at(self, abandoned_at: float) -> float:
        """Return when the worker leaves a hanging exit behind, and lets its lease expire.

        A blocked event loop can delay the abandonment, which must not cost the exits their time.
        """
        return max(self.abandon_at, abandoned_at) + self.options.timeout

    def deadline_of(self, began: float) -> float:
        """Return when the worker interrupts a call that it relays.  Late ones get the full time."""
        return max(self.interrupt_at, began + self.options.shutdown_timeout)


# -- an interrupted call ---------------------------------------------------------------------------


def must_cancel(call: Use, now: float, stop: Stop) -> bool:
    """Return whether an interrupted call is cancelled now."""
    if now >= stop.cancel_at:
        return True
    options = stop.options
    patience = options.timeout if call.has_noticed_disconnect else grace(options)
    return now >= call.interrupted_at + patience and _may_cancel(call)


def _may_cancel(call: Use) -> bool:
    return call.kind in _CANCELLABLE and not call.is_in_thread()


def _is_about_to_end(use: Use, now: float, options: KeyOptions) -> bool:
    """Return whether the use has just been cancelled, or soon will be."""
    ended_by = use.interrupted_at + options.timeout + CANCELLED_SECONDS
    return now < ended_by < math.inf and _may_cancel(use)


# -- a move ----------------------------------------------------------------------------------------


class Outcome(Enum):
    MOVED = auto()
    """The keys have ended.  The vnode's transfer can still fail."""
    WITHDRAWN = auto()
    """A call has turned out to be long, so the move waits for it after all."""
    FAILED = auto()
    """A use or a lifespan has not ended in time, or a lifespan's exit has raised."""
    CUT_SHORT = auto()
    """The transfer has not waited, because it has failed, or has other vnodes to send."""


@define
class Move:
    """Decides when a vnode makes its next attempt to end its keys.

    An attempt closes sockets, and makes requests wait.  So if the vnode then stays, the next one
    comes much later than an ordinary retry would.
    """

    options: KeyOptions
    has_failed: bool = False
    is_slow: bool = False
    """Whether an attempt has ended before the keys did."""
    _wait_until: float = math.inf
    _retries: int = 0
    _retry_at: float = -math.inf
    _stragglers: frozenset[Use] = frozenset()
    """The uses that have outlasted the last attempt, and that another one would not end either."""

    def is_postponed(self, uses: Collection[Use], now: float) -> bool:
        """Return whether a vnode that has keys makes no attempt now."""
        if any(use in self._stragglers and _is_straggler(use) for use in uses):
            return True
        if now < self._retry_at and (self.has_failed or has_listeners(uses)):
            return True
        return self.phase(uses, now) is Phase.SERVING

    def phase(self, uses: Iterable[Use], now: float) -> Phase:
        """Return the vnode's phase.  Its wait begins when it is first found serving."""
        current = phase(uses, LISTENERS, now, self.options)
        if current is Phase.SERVING:
            self._wait_until = min(self._wait_until, now + self.options.shutdown_timeout)
        return current if now < self._wait_until else Phase.CLOSED

    def conclude(
        self, outcome: Outcome, uses: Iterable[Use], has_interrupted: bool, now: float
    ) -> None:
        self.is_slow |= outcome is not Outcome.MOVED
        if outcome is Outcome.MOVED:
            self.has_failed = False
            self._wait_until = math.inf
        elif outcome is Outcome.FAILED:
            self.has_failed = True
            self._wait_until = -math.inf
            self._stragglers = frozenset(filter(_is_straggler, uses))
        if has_interrupted or outcome is Outcome.FAILED:
            self._retry_at = now + backoff_delay(
                self._retries, BACKOFF_SECONDS, BACKOFF_SECONDS_MAX, BACKOFF_FACTOR
            )
            self._retries += 1


def has_listeners(uses: Iterable[Use]) -> bool:
    """Return whether an attempt would interrupt a socket, a stream or a task."""
    return any(use.kind not in ("read", "request", "background") for use in uses)


def _is_straggler(use: Use) -> bool:
    return use.interrupted_at < math.inf or use.kind in ("request", "background")


@define
class MoveAttempt:
    """One attempt to end a vnode's keys, which admit nothing meanwhile."""

    move: Move
    began: float
    _closed_at: float = math.inf
    _used_at: float = -math.inf

    @staticmethod
    def seconds_max(options: KeyOptions) -> float:
        """Return how long a pause, a stream's grace, its cleanup and the exits can take in all."""
        return 2 * (grace(options) + options.timeout + CANCELLED_SECONDS)

    def review(self, uses: Collection[Use], now: float) -> Outcome | None:
        """Return why the vnode reopens now, if it does."""
        options = self.move.options
        if self._closed_at == math.inf:
            current = self.move.phase(uses, now)
            if current is Phase.SERVING:
                return Outcome.WITHDRAWN
            if current is Phase.CLOSED:
                self._closed_at = now
        if not uses:
            is_late = now >= max(self.began, self._used_at) + options.timeout
            return Outcome.FAILED if is_late else None
        self._used_at = now
        # Cleaning up may take all of ``timeout``, so each attempt would otherwise fail by a hair.
        is_late = now >= self.began + options.timeout
        if is_late and not all(_is_about_to_end(use, now, options) for use in uses):
            return Outcome.FAILED
        return None

    def must_interrupt(self, use: Use, now: float) -> bool:
        kind = use.kind
        if kind in ("socket", "task"):
            return now >= self._closed_at
        # Steady long polls would make every attempt fail.
        if kind in _STREAMS or (kind == "read" and self.move.has_failed):
            return now >= self._closed_at + grace(self.move.options)
        return False
