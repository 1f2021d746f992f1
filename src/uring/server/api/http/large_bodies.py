"""Streams a large response at the pace at which the client reads it.

Writing the whole body in one call would block other clients while Twisted copies it.
"""

from collections import deque
from collections.abc import Iterable
from typing import Any

from twisted.internet.interfaces import IDelayedCall, IPushProducer, IReactorTime
from zope.interface import implementer

STALL_SECONDS = 60.0
"""A client that reads nothing for this long is disconnected, to free the unsent body."""


def send_pieces(request: Any, kind: bytes, pieces: Iterable[bytes], clock: IReactorTime) -> None:
    """Respond with a body that consists of ``pieces``, unless the client has disconnected."""
    if request.channel is not None:
        body = _Body(request, deque(pieces), clock)
        request.setHeader(b"Content-Type", kind)
        request.setHeader(b"Content-Length", b"%d" % sum(map(len, body.pieces)))
        request.registerProducer(body, True)
        body.resumeProducing()


@implementer(IPushProducer)
class _Body:
    def __init__(self, request: Any, pieces: deque[bytes], clock: IReactorTime) -> None:
        self._request = request
        self.pieces = pieces
        self._clock = clock
        self._stall: IDelayedCall | None = None
        """The timer that disconnects a stalled client.  It is set only while writing is paused."""

    def pauseProducing(self) -> None:
        if self._stall is None and self.pieces:
            self._stall = self._clock.callLater(
                STALL_SECONDS, self._request.channel.forceAbortClient
            )

    def resumeProducing(self) -> None:
        self._end_stall()
        while self.pieces and self._stall is None:
            self._request.write(self.pieces.popleft())
            if not self.pieces and self._request.channel is not None:
                self._request.unregisterProducer()
                self._request.finish()

    def stopProducing(self) -> None:
        self._end_stall()
        self.pieces.clear()

    def _end_stall(self) -> None:
        stall, self._stall = self._stall, None
        if stall is not None and stall.active():
            stall.cancel()
