"""The gRPC protocol of etcd for the load generator, with prepared HTTP/2 frames."""

import struct
from collections.abc import Mapping, Sequence

from uring.cli.load_generator.connection import Kind, LoadConnection, Request, Sample
from uring.client.errors import ProtocolError
from uring.utils.runtime.base import Runtime
from uring.utils.runtime.network import Network

_DATA, _HEADERS, _RESET, _SETTINGS, _PING, _GOAWAY, _WINDOW_UPDATE = 0, 1, 3, 4, 6, 7, 8
_END_STREAM, _END_HEADERS, _ACK = 1, 4, 1
_WINDOW_MAX = (1 << 31) - 1
_STREAM = struct.Struct(">I")
_PUT, _RANGE = b"/etcdserverpb.KV/Put", b"/etcdserverpb.KV/Range"
_BEGIN = b"\x83\x86"
"""The headers ``:method: POST`` and ``:scheme: http`` (RFC 7541, appendix A)."""
_KNOWN = b"\xc0\xbf\xbe"
"""The three headers that the first call put into the server's table."""


def http2_frame(kind: int, flags: int, stream: int, payload: bytes) -> bytes:
    """Return a frame (RFC 9113, 4.1)."""
    return struct.pack(">I", len(payload))[1:] + struct.pack(">BBI", kind, flags, stream) + payload


def _literal(name: bytes, value: bytes) -> bytes:
    """Return a header that enters the dynamic table (RFC 7541, 6.2.1); ``name`` as encoded."""
    return bytes((0x40 | name[0],)) + name[1:] + bytes((len(value),)) + value


class Grpc(LoadConnection):
    """Many simultaneous unary calls over one HTTP/2 connection, answered in any order.

    The first call puts three headers into the table of the server, and the others refer to them.
    The calls without a response must have less than 48 KiB in total, because flow control is not
    implemented: the server extends its window of 64 KiB after each quarter.
    """

    def __init__(self, runtime: Runtime, endpoint: str) -> None:
        super().__init__(runtime, endpoint)
        self._table = b"".join(
            (
                _literal(b"\x01", endpoint.encode()),
                _literal(b"\x1f", b"application/grpc"),
                _literal(b"\x00\x02te", b"trailers"),
            )
        )
        self._sent: dict[int, tuple[Kind, float]] = {}
        """The kind of each unanswered call and the time at which it was sent, by its stream."""
        self._stream = 1
        self._answered = 0
        self._buffer = b""

    async def open(self, network: Network, headers: Mapping[str, str], timeout: float) -> None:
        """See Connection."""
        await super().open(network, headers, timeout)
        hello = http2_frame(_SETTINGS, 0, 0, b"")
        window = http2_frame(_WINDOW_UPDATE, 0, 0, _STREAM.pack(_WINDOW_MAX - 65535))
        self.stream.write(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + hello + window)

    @staticmethod
    def request(key: str, value: str | None) -> Request:
        """Return the frames HEADERS and DATA of a call, without the number of its stream."""
        path = _RANGE if value is None else _PUT
        headers = _BEGIN + b"\x04" + bytes((len(path),)) + path + _KNOWN
        message = protobuf(key.encode(), *([] if value is None else [value.encode()]))
        data = b"\x00" + _STREAM.pack(len(message)) + message
        first = http2_frame(_HEADERS, _END_HEADERS, 0, headers)
        second = http2_frame(_DATA, _END_STREAM, 0, data)
        return "read" if value is None else "write", (first[:5], headers, second[:5], data)

    def send(self, requests: Sequence[Request], now: float) -> None:
        """See Connection."""
        pieces: list[bytes] = []
        for kind, (head, headers, start, message) in requests:
            number = _STREAM.pack(self._stream)
            if self._stream > 1:
                pieces += (head, number, headers, start, number, message)
            else:
                full = http2_frame(_HEADERS, _END_HEADERS, 1, headers.replace(_KNOWN, self._table))
                pieces += (full, start, number, message)
            self._sent[self._stream] = kind, now
            self._stream += 2
        self.stream.write(b"".join(pieces))

    def receive(self, data: bytes, now: float) -> list[Sample]:
        """See Connection."""
        data = self._buffer + data
        position, end = 0, len(data)
        samples: list[Sample] = []
        sent = self._sent
        while end - position >= 9:
            after = position + 9 + int.from_bytes(data[position : position + 3])
            if after > end:
                break
            kind, flags = data[position + 3], data[position + 4]
            if kind == _DATA:
                self._answered += after > position + 9
            elif kind == _HEADERS:
                if flags & _END_STREAM:
                    stream = int.from_bytes(data[position + 5 : position + 9])
                    began = sent.pop(stream, None)
                    if began is None:
                        raise ProtocolError(f"a response for the unknown call {stream}")
                    samples.append((began[0], now - began[1], 1))
                    self._answered -= 1
            else:
                self._control(kind, flags, data[position + 9 : after])
            position = after
        if self._answered < 0:
            raise ProtocolError(f"the server responded with an error: {data[-200:]!r}")
        self._buffer = data[position:]
        return samples

    def _control(self, kind: int, flags: int, payload: bytes) -> None:
        if kind in (_RESET, _GOAWAY):
            raise ProtocolError(f"the server ended a call: {payload!r}")
        if kind in (_SETTINGS, _PING) and not flags & _ACK:
            answer = b"" if kind == _SETTINGS else payload
            self.stream.write(http2_frame(kind, _ACK, 0, answer))


def _varint(number: int) -> bytes:
    encoded = bytearray()
    while number > 0x7F:
        encoded.append(number & 0x7F | 0x80)
        number >>= 7
    encoded.append(number)
    return bytes(encoded)


def protobuf(*fields: bytes) -> bytes:
    """Return a message whose fields 1, 2, ... are ``fields``, all of type bytes."""
    return b"".join(
        bytes((number << 3 | 2,)) + _varint(len(value)) + value
        for number, value in enumerate(fields, 1)
    )
