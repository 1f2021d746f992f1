"""Exposes the private parts of autobahn's WebSocket server that our subclass needs."""

from autobahn.twisted.websocket import WebSocketServerProtocol

from uring.utils.reactor import websocket_payloads

websocket_payloads.install()


class ExtensibleProtocol(WebSocketServerProtocol):  # type: ignore[misc]
    """A WebSocket protocol that lets a subclass see incoming data before autobahn parses it.

    All data arrives in ``dataReceived``.  The subclass passes any data that it does not handle
    itself to ``parse_frames``.
    """

    def parse_frames(self, data: bytes) -> None:
        super()._dataReceived(data)

    def _dataReceived(self, data: bytes) -> None:
        self.dataReceived(data)

    def fail_connection(self, code: int, reason: str) -> None:
        """Close the connection because the client violated the protocol (RFC 6455, 7.1.7)."""
        self._fail_connection(code, reason)

    def close_transport(self, abort: bool) -> None:
        """Close the TCP connection.  Subclasses can override this method.

        Buffered data is sent first, unless ``abort`` is true.
        """
        super()._closeConnection(abort)

    def _closeConnection(self, abort: bool = False) -> None:
        self.close_transport(abort)
