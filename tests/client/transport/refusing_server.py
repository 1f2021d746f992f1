"""A server that refuses a WebSocket's handshake."""

from typing import Any

from twisted.internet.protocol import Factory, Protocol


class Refusing(Factory):
    """Answers whatever comes with one response."""

    noisy = False

    def __init__(self, response: bytes) -> None:
        self.response = response

    def buildProtocol(self, addr: Any) -> Protocol:
        protocol = Protocol()
        protocol.dataReceived = lambda data: self.answer(protocol)  # type: ignore[method-assign]
        return protocol

    def answer(self, protocol: Any) -> None:
        protocol.transport.write(self.response)
        protocol.transport.loseConnection()
