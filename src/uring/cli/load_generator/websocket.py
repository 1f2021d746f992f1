"""The load generator's connection for puts and gets over uring's WebSocket API."""

from collections import Counter
from collections.abc import Mapping, Sequence
from operator import countOf, itemgetter

import msgspec

from uring.cli.load_generator.connection import Kind, LoadConnection, Request, Sample, SendTimes
from uring.client import ProtocolError
from uring.client.errors import error_from
from uring.client.transport.websocket_frames import NoWebSocket, WebSocket, frame
from uring.utils.runtime.base import Runtime
from uring.utils.runtime.network import Network

_READ, _WRITE = 1, 2
"""The request IDs (``rid``) for reads and for writes.

Requests need no unique IDs, because reads are answered in order, and so are writes.
"""
_KINDS: dict[int | None, Kind] = {_READ: "read", _WRITE: "write"}


class _Problem(msgspec.Struct, frozen=True):
    code: str
    detail: str = ""


class _Reply(msgspec.Struct, frozen=True, gc=False):
    rid: int | None = None
    code: int = 0
    """The reply's HTTP status, or 0 for a message that is not a reply."""
    error: _Problem | None = None


_decode = msgspec.json.Decoder(_Reply).decode


class _Socket(WebSocket):
    """A WebSocket that passes raw data to its connection, which handles the messages in bulk."""

    def __init__(self, connection: WebSocketConnection, texts: list[bytes]) -> None:
        super().__init__(connection.runtime, texts.append, connection.connection_lost)
        self._connection = connection

    def data_received(self, data: bytes) -> None:
        if self.is_open:
            self._connection.data_received(data)
        else:
            self.parse(data)

    def parse(self, data: bytes) -> None:
        super().data_received(data)


class WebSocketConnection(LoadConnection):
    def __init__(self, runtime: Runtime, endpoint: str) -> None:
        super().__init__(runtime, endpoint)
        self._texts: list[bytes] = []
        self._socket = _Socket(self, self._texts)
        self._times = {kind: SendTimes() for kind in _KINDS.values()}

    @staticmethod
    def request(key: str, value: str | None) -> Request:
        if value is None:
            return "read", frame(msgspec.json.encode({"Get": {"rid": _READ, "key": key}}))
        put = {"rid": _WRITE, "key": key, "store": value}
        return "write", frame(msgspec.json.encode({"Put": put}))

    async def open(self, network: Network, headers: Mapping[str, str], timeout: float) -> None:
        # With the subprotocol, a read does not wait for a write of its key, so it stays in order.
        headers = {**headers, "Sec-WebSocket-Protocol": "uring.2"}
        try:
            await self._socket.open(network, self.endpoint, headers, timeout)
        except NoWebSocket as error:
            raise error.refusal() from None
        self.stream = self._socket.stream
        self._socket.send(b'{"Select":{"rid":0,"protocol":"KV"}}')

    def close(self) -> None:
        self._socket.close()

    def send(self, requests: Sequence[Request], now: float) -> None:
        reads = countOf(map(itemgetter(0), requests), "read")
        self._times["read"].sent(reads, now)
        self._times["write"].sent(len(requests) - reads, now)
        self.stream.write(b"".join(map(itemgetter(1), requests)))

    def receive(self, data: bytes, now: float) -> list[Sample]:
        self._socket.parse(data)
        try:
            replies = Counter(map(_decode, self._texts))
        except msgspec.DecodeError as error:
            raise ProtocolError(f"{self.endpoint} does not respond like a uring node") from error
        finally:
            self._texts.clear()
        samples = []
        for reply, count in replies.items():
            kind = _KINDS.get(reply.rid)
            if kind and (reply.code in (200, 201) or (kind, reply.code) == ("read", 404)):
                samples += self._times[kind].answered(kind, count, now)
            elif reply.code:
                refusal = error_from(reply.code, msgspec.to_builtins(reply.error))
                if kind is None:
                    raise refusal
                samples += self._times[kind].answered(refusal, count, now)
        return samples
