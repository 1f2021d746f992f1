"""Exposes the private parts of twisted.web's HTTPChannel that our subclass needs."""

from twisted.web.http import HTTPChannel


class ExtensibleChannel(HTTPChannel):
    @property
    def is_handling_request(self) -> bool:
        """Whether a request is being handled.  Stays true after a connection's last response."""
        return self._handlingRequest

    @property
    def is_transport_full(self) -> bool:
        """Whether the send buffer is full, so that the client must read before more is sent."""
        return self._waitingForTransport

    @property
    def unparsed(self) -> bytes:
        """Received data that is not parsed yet: an incomplete line, or whatever follows a body."""
        return self._buffer

    @unparsed.setter
    def unparsed(self, data: bytes) -> None:
        self._buffer = data

    @property
    def announced_chunk_bytes(self) -> int:
        """The size that the client declared for the current chunk of a chunked request body."""
        return getattr(self._transferDecoder, "length", None) or 0

    @property
    def has_excess_headers(self) -> bool:
        """Whether the current request's headers exceed the limit on their size or number."""
        is_too_long = self._receivedHeaderSize > self.totalHeadersSize
        return is_too_long or self._receivedHeaderCount > self.maxHeaders

    def pause_reading(self) -> None:
        self._networkProducer.pauseProducing()

    def resume_reading(self) -> None:
        self._networkProducer.resumeProducing()

    def refuse_request(self) -> None:
        """Respond to a request that is not valid HTTP, and close the connection."""
        super()._respondToBadRequestAndDisconnect()

    def _respondToBadRequestAndDisconnect(self) -> None:
        self.refuse_request()
