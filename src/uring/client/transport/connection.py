"""One WebSocket that calls, watches and locks share."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from uring.client.transport.json_text import decode, encode
from uring.client.transport.multiplexer import Multiplexer
from uring.client.transport.websocket import WebSocket
from uring.runtime.base import Runtime

STAMPED, UNSTAMPED = "uring.3", "uring.2"
"""The subprotocols of nodes that can serve all calls on one WebSocket: with stamps, and without."""


class Connection(Multiplexer):
    """Its messages are JSON, and so are the ``fields`` of a call."""

    socket: WebSocket

    def __init__(self, runtime: Runtime, endpoint: str, on_close: Callable[[Any], None]) -> None:
        super().__init__(runtime, endpoint, on_close)
        self.socket = WebSocket(runtime, self.received, self.lost)

    def _message(self, name: str, rid: int, fields: bytes | dict[str, Any]) -> bytes:
        text = fields if isinstance(fields, bytes) else encode(fields)
        rest = b"}" if text == b"{}" else b"," + text[1:]
        return b'{"%b":{"rid":%d%b}' % (name.encode(), rid, rest)

    _decode = staticmethod(decode)
