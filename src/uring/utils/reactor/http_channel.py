"""The private parts of twisted.web's HTTP connection that a subclass needs, under public names."""

from __future__ import annotations

from twisted.web.http import HTTPChannel


class ExtensibleChannel(HTTPChannel):
    @property
    def is_handling_request(self) -> bool:
        """Whether a request waits for its response.  This stays true after the last response."""
        return self._handlingRequest

    @property
    def is_transport_full(self) -> bool:
        """Whether the client must read responses before it gets more."""
        return self._waitingForTransport

    @property
    def unparsed(self) -> bytes:
        """The received data that is not a complete line yet, or follows a body."""
        return self._buffer

    @unparsed.setter
    def unparsed(self, data: bytes) -> None:
        self._buffer = data

    @property
    def announced_chunk_bytes(self) -> int:
        """The length that the client has announced for the present chunk of a body."""
        return getattr(self._transferDecoder, "length", None) or 0

    def pause_reading(self) -> None:
        self._networkProducer.pauseProducing()

    def resume_reading(self) -> None:
        self._networkProducer.resumeProducing()

    def refuse_request(self) -> None:
        """Answer a request that is not valid HTTP, and close the connection."""
        super()._respondToBadRequestAndDisconnect()

    def _respondToBadRequestAndDisconnect(self) -> None:
        self.refuse_request()
