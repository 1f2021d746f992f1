"""A stand-in for treq's response."""

from typing import Any

from twisted.python.failure import Failure
from twisted.web.client import ResponseDone
from twisted.web.http_headers import Headers


class Response:
    """A response as treq returns it."""

    def __init__(self, code: int, body: bytes = b"", **headers: str) -> None:
        self.code = code
        self.headers = Headers({name: [value] for name, value in headers.items()})
        self._body = body or (b'{"code":"some_error"}' if code >= 400 else b"")
        self.length = len(self._body)

    def deliverBody(self, protocol: Any) -> None:
        protocol.dataReceived(self._body)
        protocol.connectionLost(Failure(ResponseDone()))
