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
"""How often a key that is about to end checks what its remaining uses are doing."""
GRACE_SECONDS = 2.0
LASTING_SECONDS = 1.0
"""After this long, a call counts as slow.  A key that is about to end, but has to wait for a slow
call, serves new requests meanwhile instead of making them wait."""
LAST_SECONDS = 5.0
"""A stopping worker admits no new calls in these last seconds of its ``shutdown_timeout``."""
CANCELLED_SECONDS = 1.0
"""How long a cancelled call has to return."""
LOST_SECONDS = 5.0
"""How long a key's uses get to return after a lost lease or an eviction, or are abandoned."""
BACKOFF_SECONDS = 5.0
BACKOFF_FACTOR = 5
BACKOFF_SECONDS_MAX = 600.0

SOCKETS: frozenset[UseKind] = frozenset({"socket"})
LISTENERS: frozenset[UseKind] = SOCKETS | {"events"}
"""WebSockets and event streams.  They never finish, so a stop or a move need not wait for them."""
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
    """New requests wait for the key to end, because its running calls should finish soon."""
    CLOSED = auto()
    """The key is ending now: new requests wait for that, and its listeners are interrupted."""


def _lasting_since(now: float, options: KeyOptions) -> float:
    return now - min(LASTING_SECONDS, grace(options))


def phase(
    uses: Iterable[Use], listeners: frozenset[UseKind], now: float, options: KeyOptions
) -> Phase:
    """Return whether keys that should end, but still have ``uses``, serve new requests.

    :param listeners: The kinds of uses that are not waited for, because they never finish.
    """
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
    """Return whether a key still admits requests after the application has asked to end it.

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
    """The times at which a stopping worker interrupts, cancels and abandons its keys' uses."""

    options: KeyOptions
    interrupt_at: float = math.inf
    """When a stopping worker interrupts all remaining uses.  Infinite until the stop begins."""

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
        """Return when a stopping worker no longer waits for its keys' lifespans to exit.

        That is the option ``timeout`` after ``abandoned_at``, when it stopped waiting for the uses.
        """
        return max(self.abandon_at, abandoned_at) + self.options.timeout

    def deadline_of(self, began: float) -> float:
        """Return when a stopping worker interrupts a call that has started at ``began``."""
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
    ended_by = use.interrupted_at + options.timeout + CANCELLED_SECONDS
    return now < ended_by < math.inf and _may_cancel(use)


# -- a move ----------------------------------------------------------------------------------------


class Outcome(Enum):
    """How an attempt to end a vnode's keys for a move has turned out."""

    MOVED = auto()
    """All of the vnode's keys have ended, so it can be sent to its next worker."""
    WITHDRAWN = auto()
    """The move is postponed for a slow call or a task, and the vnode's keys serve again."""
    FAILED = auto()
    """The vnode cannot move: a use or a lifespan has not ended in time, or a lifespan raised."""
    CUT_SHORT = auto()
    """The ring stopped waiting for the vnode's keys to end: the move failed, or went on anyway."""


@define
class Move:
    """Decides when a vnode that is due to move makes its next attempt to end its keys.

    An attempt closes sockets, and makes requests wait.  So if the vnode fails to move after one,
    the next comes much later than an ordinary retry would.
    """

    options: KeyOptions
    has_failed: bool = False
    is_slow: bool = False
    """Whether an attempt to end the vnode's keys was given up.  Such a vnode is not moved in a
    batch with others, which it would delay."""
    _wait_until: float = math.inf
    _retries: int = 0
    _retry_at: float = -math.inf
    _stragglers: frozenset[Use] = frozenset()
    """The uses that had not returned when the last attempt to end the vnode's keys failed."""

    def is_postponed(self, uses: Collection[Use], now: float) -> bool:
        """Return whether to wait before trying to end the vnode's keys, which have ``uses``."""
        if any(use in self._stragglers and _is_straggler(use) for use in uses):
            return True
        if now < self._retry_at and (self.has_failed or has_listeners(uses)):
            return True
        return self.phase(uses, now) is Phase.SERVING

    def phase(self, uses: Iterable[Use], now: float) -> Phase:
        """Return how the keys of a vnode that is due to move treat new requests now."""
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
    """One attempt to end a vnode's keys so that it can move.  They admit no calls meanwhile."""

    move: Move
    began: float
    _closed_at: float = math.inf
    _used_at: float = -math.inf

    @staticmethod
    def seconds_max(options: KeyOptions) -> float:
        """Return the longest that an attempt to end a vnode's keys can take."""
        return 2 * (grace(options) + options.timeout + CANCELLED_SECONDS)

    def review(self, uses: Collection[Use], now: float) -> Outcome | None:
        """Return why to give up ending the vnode's keys, given their ``uses``, or None."""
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
