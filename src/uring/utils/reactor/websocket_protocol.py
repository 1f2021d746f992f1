"""Exposes the private parts of autobahn's WebSocket server that our subclass needs."""

from __future__ import annotations

from autobahn.twisted.websocket import WebSocketServerProtocol


class ExtensibleProtocol(WebSocketServerProtocol):  # type: ignore[misc]
    """Sends all data to ``dataReceived``; pass what you do not handle to ``parse_frames``."""

    def parse_frames(self, data: bytes) -> None:
        super()._dataReceived(data)

    def _dataReceived(self, data: bytes) -> None:
        self.dataReceived(data)

    def fail_connection(self, code: int, reason: str) -> None:
        """Close the connection because the client violated the protocol (RFC 6455, 7.1.7)."""
        self._fail_connection(code, reason)

    def close_transport(self, abort: bool) -> None:
        """Hook for closing the TCP connection.  Unless ``abort``, buffered data is sent first."""
        super()._closeConnection(abort)

    def _closeConnection(self, abort: bool = False) -> None:
        self.close_transport(abort)
