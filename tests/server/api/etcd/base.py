"""A node's port for etcd's clients, and a gRPC client that sends exactly the frames it is given."""

from base64 import b64encode
from collections.abc import Sequence
from typing import Any
from urllib.parse import unquote

from google.protobuf.message import Message
from hpack import Decoder, Encoder

from tests.server.api.etcd.watch_support import PROGRESS_SECONDS
from tests.support.http import RawClient, SiteTestCase
from uring.core.etcd_protocol.http2_frames import (
    END_HEADERS,
    END_STREAM,
    HEAD,
    PREFACE,
    Kind,
    frame,
)
from uring.server.api.etcd.server import EtcdFactory


def b64(text: str) -> str:
    """Return ``text`` as the JSON API has keys and values."""
    return b64encode(text.encode()).decode()


class EtcdTestCase(SiteTestCase):
    def factory(self) -> EtcdFactory:
        return EtcdFactory(self.site, PROGRESS_SECONDS)

    async def ask(self, path: str, body: Any, **headers: str) -> Any:
        """Return the JSON response to a call of the JSON API."""
        return (await self.request("POST", f"/v3/{path}", body, **headers)).json()

    async def alive(self) -> None:
        """Check that another client is served."""
        response = await self.request("GET", "/version")
        self.assertEqual(response.json()["etcdserver"][:2], "3.")

    async def grpc(self) -> GrpcClient:
        """Return a client after the greeting."""
        client = GrpcClient(await self.connect())
        client.write(PREFACE + frame(Kind.SETTINGS, 0, 0))
        return client


class GrpcClient:
    def __init__(self, raw: RawClient) -> None:
        self.raw = raw
        self._encoder = Encoder()
        self._last = -1

    def write(self, data: bytes) -> None:
        self.raw.write(data)

    @property
    def frames(self) -> list[tuple[int, int, int, bytes]]:
        """Return the kind, flags, stream and payload of all frames that have come."""
        data, position, found = self.raw.received, 0, []
        while len(data) - position >= HEAD.size:
            high, low, kind, flags, number = HEAD.unpack_from(data, position)
            start = position + HEAD.size
            position = start + (high << 8 | low)
            if position > len(data):
                break
            found.append((kind, flags, number, data[start:position]))
        return found

    def of(self, kind: Kind) -> list[bytes]:
        """Return the payloads of all frames of one kind."""
        return [payload for each, _, _, payload in self.frames if each == kind]

    def headers(self, name: str, **more: str) -> bytes:
        """Return the encoded headers of a call."""
        fields = {
            ":method": "POST",
            ":scheme": "http",
            ":path": f"/{name if name.startswith('v3') else 'etcdserverpb.' + name}",
        }
        fields |= {":authority": "x", "content-type": "application/grpc", "te": "trailers", **more}
        return self._encoder.encode(list(fields.items()))

    def open(self, name: str, **more: str) -> int:
        """Begin a call, and return the number of its stream."""
        self._last += 2
        self.write(frame(Kind.HEADERS, END_HEADERS, self._last, self.headers(name, **more)))
        return self._last

    def send(self, stream: int, message: Message, flags: int = 0) -> None:
        data = message.SerializeToString()
        data = b"\0" + len(data).to_bytes(4) + data
        pieces = [data[start : start + 16_384] for start in range(0, len(data), 16_384)]
        for piece in pieces[:-1]:
            self.write(frame(Kind.DATA, 0, stream, piece))
        self.write(frame(Kind.DATA, flags, stream, pieces[-1]))

    def messages[T: Message](self, stream: int, shape: type[T]) -> list[T]:
        """Return the messages that have come on a stream."""
        data = b"".join(
            payload
            for kind, _, number, payload in self.frames
            if (kind, number) == (Kind.DATA, stream)
        )
        found = []
        while len(data) >= 5 and len(data) >= 5 + int.from_bytes(data[1:5]):
            end = 5 + int.from_bytes(data[1:5])
            found.append(shape.FromString(data[5:end]))
            data = data[end:]
        return found

    def status(self, stream: int) -> tuple[int, str] | None:
        """Return the status and the message at the end of a call, None if it goes on."""
        for kind, flags, number, payload in self.frames:
            if (kind, number) == (Kind.HEADERS, stream) and flags & END_STREAM:
                fields: dict[Any, Any] = dict(Decoder().decode(payload))
                return int(fields["grpc-status"]), unquote(fields.get("grpc-message", ""))
        return None

    async def ended(self, stream: int) -> tuple[int, str]:
        """Return the status of a call at its end."""
        await self.raw.until(lambda received: self.status(stream) is not None)
        status = self.status(stream)
        assert status is not None, "the connection was closed"
        return status

    async def receive[T: Message](self, stream: int, shape: type[T], count: int = 1) -> Sequence[T]:
        """Return all messages of a stream when there are ``count``."""
        await self.raw.until(lambda received: len(self.messages(stream, shape)) >= count)
        return self.messages(stream, shape)

    async def call[T: Message](self, name: str, request: Message, shape: type[T], **more: str) -> T:
        """Return the response to a call that succeeds."""
        stream = self.open(name, **more)
        self.send(stream, request, END_STREAM)
        status = await self.ended(stream)
        assert status[0] == 0, status
        (response,) = self.messages(stream, shape)
        return response

    async def error(self, name: str, request: Message, **more: str) -> tuple[int, str]:
        """Return the status of a call that has no response."""
        stream = self.open(name, **more)
        self.send(stream, request, END_STREAM)
        return await self.ended(stream)
