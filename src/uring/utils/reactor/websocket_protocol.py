"""The private parts of autobahn's WebSocket server that a subclass needs, under public names."""

from __future__ import annotations

from autobahn.twisted.websocket import WebSocketServerProtocol


class ExtensibleProtocol(WebSocketServerProtocol):  # type: ignore[misc]
    """A subclass gets all data in ``dataReceived``, and passes on what it does not parse itself."""

    def parse_frames(self, data: bytes) -> None:
        super()._dataReceived(data)

    def _dataReceived(self, data: bytes) -> None:
        self.dataReceived(data)

    def fail_connection(self, code: int, reason: str) -> None:
        """Close the connection because the client has broken a rule (RFC 6455, 7.1.7)."""
        self._fail_connection(code, reason)

    def close_transport(self, abort: bool) -> None:
        """Is called to end the TCP connection; without ``abort``, waiting data is sent first."""
        super()._closeConnection(abort)

    def _closeConnection(self, abort: bool = False) -> None:
        self.close_transport(abort)
