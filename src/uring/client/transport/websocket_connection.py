"""The WebSocket connection that all of a client's calls, watches and locks share."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from uring.client.transport.json_text import decode, encode
from uring.client.transport.keepalive import LATE_SECONDS, QUIET_SECONDS, Liveness
from uring.client.transport.multiplexer import Multiplexer
from uring.client.transport.websocket_frames import WebSocket
from uring.utils.runtime.base import Runtime

STAMPED = "uring.3"
"""The WebSocket subprotocol of nodes that support stamps, which detect late duplicate writes."""
UNSTAMPED = "uring.2"
"""The WebSocket subprotocol of older nodes."""
UNREAD_FROM = 2048
"""The number of calls in flight at which an older node may stop reading from the connection.  Such
a node does not see pings, so it would wrongly appear to be down."""


class SharedWebSocket(Multiplexer):
    """A shared WebSocket to one node, which exchanges JSON messages.

    ``on_change`` is called when the node stops responding or recovers; see :class:`Liveness`.
    """

    socket: WebSocket

    def __init__(
        self,
        runtime: Runtime,
        endpoint: str,
        on_close: Callable[[Any], None],
        on_change: Callable[[], None],
    ) -> None:
        super().__init__(runtime, endpoint, on_close)
        self.socket = WebSocket(runtime, self.received, self.lost)
        self.liveness = Liveness(runtime, self._ping, self._patience, on_change)
        self.socket.on_data = self.liveness.heard

    def _ping(self) -> None:
        if self.socket.subprotocol == UNSTAMPED and len(self._calls) >= UNREAD_FROM:
            self.liveness.heard()  # the node may not read a ping, so rely on the calls' timeouts
        else:
            self.socket.ping()

    def _patience(self) -> float | None:
        return LATE_SECONDS if self._calls else QUIET_SECONDS if self._feeds else None

    def lost(self, reason: str) -> None:
        self.liveness.stop()
        super().lost(reason)

    def _message(self, name: str, rid: int, fields: bytes | dict[str, Any]) -> bytes:
        if self.socket.is_open and name != "Cancel":
            self.liveness.asked()
        text = fields if isinstance(fields, bytes) else encode(fields)
        rest = b"}" if text == b"{}" else b"," + text[1:]
        return b'{"%b":{"rid":%d%b}' % (name.encode(), rid, rest)

    _decode = staticmethod(decode)
