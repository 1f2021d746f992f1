"""HTTP/1.1 for the load generator: uring's REST API, and the JSON gateway of etcd."""

import base64
import re
from collections.abc import Sequence

from uring.cli.load_generator.connection import Kind, LoadConnection, Request, Sample
from uring.client.errors import ProtocolError
from uring.utils.runtime.base import Runtime


class Http(LoadConnection):
    """A persistent connection with one request at a time."""

    _LENGTH = re.compile(rb"\r\ncontent-length: *(\d+)", re.IGNORECASE)

    def __init__(self, runtime: Runtime, endpoint: str) -> None:
        super().__init__(runtime, endpoint)
        self._kind: Kind = "read"
        self._sent = 0.0
        self._buffer = b""

    def send(self, requests: Sequence[Request], now: float) -> None:
        """See Connection."""
        ((self._kind, data),), self._sent = requests, now
        self.stream.write(data)

    def receive(self, data: bytes, now: float) -> list[Sample]:
        """See Connection."""
        self._buffer += data
        head, separator, body = self._buffer.partition(b"\r\n\r\n")
        if not separator:
            return []
        length = self._LENGTH.search(head)
        if head[9:10] != b"2" or length is None:
            raise ProtocolError(f"unexpected response {self._buffer[:300]!r}")
        if len(body) < int(length[1]):
            return []
        self._buffer = b""
        return [(self._kind, now - self._sent, 1)]


class Rest(Http):
    """The REST API of uring."""

    @staticmethod
    def request(key: str, value: str | None) -> Request:
        """See Connection."""
        if value is None:
            return "read", f"GET /kv/{key} HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n".encode()
        return "write", _post(f"/kv/{key}", f'{{"value":"{value}"}}')


class Gateway(Http):
    """The JSON gateway of etcd."""

    @staticmethod
    def request(key: str, value: str | None) -> Request:
        """See Connection."""
        name = base64.b64encode(key.encode()).decode()
        if value is None:
            return "read", _post("/v3/kv/range", f'{{"key":"{name}"}}')
        content = base64.b64encode(value.encode()).decode()
        return "write", _post("/v3/kv/put", f'{{"key":"{name}","value":"{content}"}}')


def _post(path: str, body: str) -> bytes:
    return (
        f"POST {path} HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Type: application/json\r\n"
        f"Content-Length: {len(body)}\r\n\r\n{body}"
    ).encode()
