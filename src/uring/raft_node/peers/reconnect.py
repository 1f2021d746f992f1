"""Reconnecting to a peer's address, with exponential backoff and jitter."""

from collections.abc import Callable
from random import Random
from typing import Any

from attrs import define, field
from twisted.internet.defer import CancelledError, Deferred, maybeDeferred
from twisted.internet.interfaces import IDelayedCall, IReactorTime
from twisted.python.failure import Failure

from uring.errors import stops_node_on_error
from uring.raft_node.peers.connection import PeerConnection
from uring.utils.backoff import backoff_delay

RETRY_SECONDS_MIN = 0.05
RETRY_SECONDS_MAX = 2.0
RETRY_FACTOR = 1.7


@define(eq=False)
class Dialler:
    """Connects to one address, and keeps retrying until :meth:`stop` is called."""

    clock: IReactorTime
    random: Random
    connect: Callable[[], Deferred[Any]]
    on_failure: Callable[[Failure], None]
    connection: PeerConnection | None = field(default=None, init=False)
    _attempts: int = field(default=0, init=False)
    _connecting: Deferred[Any] | None = field(default=None, init=False)
    _waiting: IDelayedCall | None = field(default=None, init=False)
    _stopped: bool = field(default=False, init=False)

    @stops_node_on_error
    def dial(self) -> None:
        """Try to connect now."""
        self._waiting = None
        # Use maybeDeferred(), because connect() raises for an invalid address.  That exception must
        # count as an ordinary failed attempt.
        self._connecting = maybeDeferred(self.connect)
        self._connecting.addCallbacks(self._connected, self._failed)

    @stops_node_on_error
    def _connected(self, connection: PeerConnection) -> None:
        self._connecting = None
        self.connection = connection
        if self._stopped:
            connection.close()

    @stops_node_on_error
    def _failed(self, failure: Failure) -> None:
        self._connecting = None
        if not failure.check(CancelledError):
            self.on_failure(failure)
        self.retry()

    def retry(self) -> None:
        """Schedule another attempt.  The delay grows with each retry until :meth:`reset`."""
        self.connection = None
        if self._stopped or self._waiting is not None:
            return
        pause = backoff_delay(self._attempts, RETRY_SECONDS_MIN, RETRY_SECONDS_MAX, RETRY_FACTOR)
        self._attempts += 1
        self._waiting = self.clock.callLater(pause * self.random.uniform(0.5, 1.0), self.dial)

    def reset(self) -> None:
        """Reset the backoff.  Call this when the peer has accepted a connection."""
        self._attempts = 0

    def retry_now(self) -> None:
        """If a retry is scheduled, connect immediately instead, and reset the backoff."""
        if self._waiting is not None:
            self._waiting.cancel()
            self._attempts = 0
            self.dial()

    def stop(self) -> None:
        """Close the connection and do not connect again."""
        self._stopped = True
        if self._waiting is not None:
            self._waiting.cancel()
            self._waiting = None
        if self._connecting is not None:
            self._connecting.cancel()
        if self.connection is not None:
            self.connection.close()
