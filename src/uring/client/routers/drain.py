"""Decides when a draining server closes its listening sockets, and when it stops.  No I/O.

A draining worker serves its own keys or sessions, but leaves new ones to its successors.  It is
also an entry, and its stop would cut the sockets and streams that it relays to other workers.  So
it waits for those, too.  To get no new ones, its server stops listening once a successor accepts
the connections instead, or once it has nothing else to wait for.

A server with several routers has one worker for each.  It stops when all of them have drained.
"""

import math
from collections.abc import Callable, Sequence
from enum import Enum, auto

from attrs import define, frozen

ANNOUNCING_SECONDS = 1.0
"""How long a worker keeps accepting connections after it has announced its drain.  Workers that
were signalled together need this time to learn that none of them can replace the others."""
UNATTENDED_SECONDS = 2.0
"""How long a drain goes on while no worker accepts connections on the server's shared listening
sockets.  A successor that only has to register again causes a shorter gap."""
SETTLE_SECONDS = 1.0
"""How long a server that has stopped listening waits for the last connections to send their
requests.  A stopping uvicorn would reset them."""


@frozen(kw_only=True)
class DrainStatus:
    """A draining worker's options, and its current view of itself and of the other workers."""

    subject: str
    seconds_max: float
    successor_timeout: float
    is_stopping: bool
    is_idle: bool
    """Whether none of the worker's keys or sessions was used in the last ``idle`` seconds."""
    is_announced: bool
    """Whether the cluster lists the worker as draining."""
    has_successor: bool
    successor_shares_sockets: bool
    others_accept: bool
    """Whether another worker accepts connections on the same listening sockets as this one."""


class Action(Enum):
    WAIT = auto()
    CLOSE_LISTENERS = auto()
    """Close the server's listening sockets, and then call :meth:`Drain.note_closed`."""
    STOP = auto()


@define
class _History:
    successor_seen_at: float
    acceptor_seen_at: float
    announced_at: float = math.inf
    has_ended: bool = False


class Drain:
    """Decides when a draining server closes its listening sockets, and when it stops.

    :param accept_until: Until when an idle server keeps listening, so that a load balancer can
        notice the drain.  None if the server cannot close its listening sockets.
    :param on_early_end: Called if a worker's drain is cut short, with its name and the reason.
    """

    def __init__(
        self,
        began: float,
        accept_until: float | None = None,
        on_early_end: Callable[[str, str], None] = lambda subject, reason: None,
    ) -> None:
        self._began = began
        self._accept_until = accept_until
        self._on_early_end = on_early_end
        self._histories: dict[int, _History] = {}
        self._closed_at = -math.inf if accept_until is None else math.inf
        self._is_replaced = False
        """Whether the server has left its listening sockets to a successor that shares them."""

    def review(self, workers: Sequence[DrainStatus], is_relaying: bool, now: float) -> Action:
        """Return whether the server should wait, stop listening or stop.  Call this regularly.

        :param workers: The status of each of the server's routers, always in the same order.
        :param is_relaying: Whether the server is forwarding long-running calls to other workers.
        """
        draining = []
        for number, worker in enumerate(workers):
            history = self._histories.setdefault(number, _History(self._began, self._began))
            self._update(history, worker, now)
            if not history.has_ended:
                draining.append((worker, history))
        if not draining:
            return Action.STOP
        is_idle = all(worker.is_idle for worker, _ in draining)
        if self._accept_until is not None and self._closed_at == math.inf:
            self._is_replaced = any(
                worker.successor_shares_sockets and now >= history.announced_at + ANNOUNCING_SECONDS
                for worker, history in draining
            )
            if self._is_replaced or (is_idle and now >= self._accept_until):
                return Action.CLOSE_LISTENERS
        has_settled = now >= self._closed_at + SETTLE_SECONDS
        return Action.STOP if is_idle and has_settled and not is_relaying else Action.WAIT

    def note_closed(self, now: float) -> None:
        self._closed_at = now

    def _update(self, history: _History, worker: DrainStatus, now: float) -> None:
        if history.has_ended:
            return
        if worker.has_successor:
            history.successor_seen_at = now
        if worker.others_accept or not self._is_replaced:
            history.acceptor_seen_at = now
        if worker.is_announced:
            history.announced_at = min(history.announced_at, now)
        if reason := _reason_to_end_early(history, worker, now):
            self._on_early_end(worker.subject, reason)
        is_overdue = now >= self._began + worker.seconds_max
        history.has_ended = bool(reason) or is_overdue or worker.is_stopping


def _reason_to_end_early(history: _History, worker: DrainStatus, now: float) -> str | None:
    timeout = worker.successor_timeout
    if not worker.has_successor and now >= history.successor_seen_at + timeout:
        return f"it has had no successor for {timeout:g} s; see successor_timeout"
    # gunicorn replaces no worker, not even one at its request limit, until this one has exited.
    if now >= history.acceptor_seen_at + UNATTENDED_SECONDS:
        return "no worker accepts its server's connections any longer"
    return None
