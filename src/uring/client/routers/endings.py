"""The rules by which a key ends.  They do no I/O, and are given the time.

A key ends in a *stop* of its worker, in a *move* of its vnode, or by the *loss* of its lease.  The
application was not written for any of these.  It may ignore a disconnect, and it may be writing in
a thread, which a cancellation would hide but not stop.  So a use is ended in up to three steps:

1. It is *interrupted*: its client is told, and the application gets a disconnect.
2. It is *cancelled*, unless that could leave a change half done.
3. It is *abandoned*: the key's lifespan exits without it.  A move never goes this far, and a
   ``RingRouter`` keeps the key's vnode until the use has returned.

A stop and a move first let requests and tasks finish, and may serve meanwhile; see :func:`phase`.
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
"""How often the uses of an ending key are checked.  They change their kind without notification."""
GRACE_SECONDS = 2.0
LASTING_SECONDS = 1.0
"""A call that has run this long is *slow*: its ending key serves new requests meanwhile."""
LAST_SECONDS = 5.0
"""For this long before its deadline, a stopping worker admits nothing, so that requests finish."""
CANCELLED_SECONDS = 1.0
"""How long a cancelled call has to return."""
LOST_SECONDS = 5.0
"""After a lost lease or an eviction, how long a lifespan waits for the key's uses before it
exits."""
BACKOFF_SECONDS = 5.0
BACKOFF_FACTOR = 5
BACKOFF_SECONDS_MAX = 600.0

SOCKETS: frozenset[UseKind] = frozenset({"socket"})
LISTENERS: frozenset[UseKind] = SOCKETS | {"events"}
"""The uses that a stop or a move need not wait for: they never finish, and their clients
reconnect."""
_CANCELLABLE: frozenset[UseKind] = LISTENERS | {"read", "download"}
_STREAMS: frozenset[UseKind] = frozenset({"upload", "download", "events"})


def grace(options: KeyOptions) -> float:
    return min(GRACE_SECONDS, options.timeout / 3)


# -- waiting ---------------------------------------------------------------------------------------


class Phase(Enum):
    """How keys that are about to end treat new requests, while they wait for their uses."""

    SERVING = auto()
    """A task or a slow call delays the key's end anyway, so new requests are still served."""
    PAUSED = auto()
    """The running calls are recent, and should finish soon, so new requests wait for the key to
    end.  If a call turns out to be slow, the key serves again."""
    CLOSED = auto()
    """Nothing is left that is worth waiting for.  New requests wait, and listeners are
    interrupted."""


def _lasting_since(now: float, options: KeyOptions) -> float:
    return now - min(LASTING_SECONDS, grace(options))


def phase(
    uses: Iterable[Use], listeners: frozenset[UseKind], now: float, options: KeyOptions
) -> Phase:
    """Return how ending keys with these uses treat new requests, until time runs out."""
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
    """Return whether a key still admits requests after the application has released it.

    It does while a listener, a task or a slow call delays its end.  Otherwise, new requests wait.
    """
    lasting_since = _lasting_since(now, options)
    return any(
        use.kind in LISTENERS or use.kind == "task" or max(use.began, released_at) <= lasting_since
        for use in uses
    )


# -- a stop ----------------------------------------------------------------------------------------


@frozen
class Stop:
    """The deadlines of a stop.  However its uses behave, each lifespan gets a chance to exit."""

    options: KeyOptions
    interrupt_at: float = math.inf
    """When ``shutdown_timeout`` runs out, and all uses are interrupted.  Infinite before the
    stop."""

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
        """Return when the worker stops waiting for lifespans to exit, and lets its lease expire.

        That is ``timeout`` after the uses were abandoned, even if a blocked event loop delayed
        that.
        """
        return max(self.abandon_at, abandoned_at) + self.options.timeout

    def deadline_of(self, began: float) -> float:
        """Return when a stop interrupts a call.  It may run for ``shutdown_timeout`` at least."""
        return max(self.interrupt_at, began + self.options.shutdown_timeout)


# -- an interrupted call ---------------------------------------------------------------------------


def must_cancel(call: Use, now: float, stop: Stop) -> bool:
    """Return whether it is time to cancel a call that was interrupted, but is still running."""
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
    """How an attempt to end a vnode's keys for a move has turned out."""

    MOVED = auto()
    """The keys have ended.  The vnode's transfer can still fail."""
    WITHDRAWN = auto()
    """The attempt was called off because of a slow call or a task.  The keys serve meanwhile."""
    FAILED = auto()
    """A use or a lifespan has not ended in time, or a lifespan's exit has raised."""
    CUT_SHORT = auto()
    """The vnode's handoff did not wait for the keys to end: it failed, or went on without them."""


@define
class Move:
    """Decides when a vnode that is due to move makes its next attempt to end its keys.

    An attempt closes sockets, and makes requests wait.  So if the vnode fails to move after one,
    the next comes much later than an ordinary retry would.
    """

    options: KeyOptions
    has_failed: bool = False
    is_slow: bool = False
    """Whether an attempt was given up before the keys had ended.  The vnode then moves alone."""
    _wait_until: float = math.inf
    _retries: int = 0
    _retry_at: float = -math.inf
    _stragglers: frozenset[Use] = frozenset()
    """The uses that made the last attempt fail.  The next attempt waits while they would again."""

    def is_postponed(self, uses: Collection[Use], now: float) -> bool:
        """Return whether it is too early for another attempt, given the keys' uses."""
        if any(use in self._stragglers and _is_straggler(use) for use in uses):
            return True
        if now < self._retry_at and (self.has_failed or has_listeners(uses)):
            return True
        return self.phase(uses, now) is Phase.SERVING

    def phase(self, uses: Iterable[Use], now: float) -> Phase:
        """Return the keys' phase.  Uses can keep it from CLOSED for only ``shutdown_timeout``."""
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
    """Return whether any use is a socket, a stream or a task, which a move would interrupt."""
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
        """Return the longest that an attempt can take, including the cleanup and the lifespans."""
        return 2 * (grace(options) + options.timeout + CANCELLED_SECONDS)

    def review(self, uses: Collection[Use], now: float) -> Outcome | None:
        """Return the outcome if the attempt must be given up now, or None if it goes on."""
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
