"""The etcd API as JSON over HTTP/1.1, with the same paths as etcd's gRPC gateway."""

import re
from collections import deque
from collections.abc import Coroutine, Sequence
from typing import Any
from urllib.parse import parse_qs

import msgspec
from attrs import define, field
from google.protobuf.message import Message
from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.interfaces import IPushProducer
from zope.interface import implementer

from uring.core.etcd_protocol.encoding import (
    REQUEST_FIELDS_MAX,
    TooManyFields,
    request_from_json,
    to_json,
)
from uring.errors import UringError
from uring.request_handlers.encoding import replies
from uring.server.api.etcd.auth import Login
from uring.server.api.etcd.calls import open_stream, receive, respond
from uring.server.api.etcd.errors import HTTP_STATUS, EtcdError, translate
from uring.server.api.etcd.health import TEXT, probe
from uring.server.api.etcd.large_responses import LargeResponse, encode_in_pieces
from uring.server.api.etcd.maintenance import CLUSTER_VERSION, VERSION
from uring.server.api.etcd.method_table import BY_PATH, Method, unsupported
from uring.server.api.etcd.ranges import LargeRange
from uring.server.api.etcd.streams import Receiver
from uring.server.api.http.large_bodies import send_pieces
from uring.server.api.http.request import UringRequest

VERSIONS = msgspec.json.encode({"etcdserver": VERSION, "etcdcluster": CLUSTER_VERSION})
_TOKENS = re.compile(rb'"(?:[^"\\]++|\\.)*+"?|[{}]', re.DOTALL)
"""Matches JSON strings and braces.  Strings are matched so that braces inside them are skipped."""
REQUESTS_MAX = 4096
"""The maximum number of requests in one HTTP body."""


def split_requests(body: bytes) -> list[bytes]:
    """Split a body of concatenated JSON objects into those objects.

    Raises TooManyFields if the body contains too many objects or fields.
    """
    texts = list[bytes]()
    start = 0
    depth = 0
    for number, token in enumerate(_TOKENS.finditer(body)):
        if number > REQUEST_FIELDS_MAX or len(texts) >= REQUESTS_MAX:
            raise TooManyFields
        depth += (token[0] == b"{") - (token[0] == b"}")
        if not depth and token[0] == b"}":
            texts.append(body[start : token.end()])
            start = token.end()
    if body.count(b",") > REQUEST_FIELDS_MAX:
        raise TooManyFields
    return [*texts, body[start:]] if body[start:].strip() or not texts else texts


class JsonRequest(UringRequest):
    """A request to the JSON API.  It passes the same validation as a REST request."""

    content: Any

    def refuse(self, error: UringError) -> None:
        self._answer_error(translate(error))

    def render(self, resrc: Any) -> None:
        """Respond to the request.  ``resrc`` is the REST root, and is only used for /metrics."""
        if self.path == b"/metrics":
            super().render(resrc)
        else:
            Deferred.fromCoroutine(self._respond())

    async def _respond(self) -> None:
        try:
            if self.method == b"POST":
                await self._call(self.path.decode())
            elif self.path == b"/version":
                self.answer(replies.Response(200, VERSIONS))
            else:
                await self._probe()
        except CancelledError:
            pass  # the client has disconnected
        except Exception as error:
            self._answer_error(translate(error))

    async def _probe(self) -> None:
        query = parse_qs(self.uri.partition(b"?")[2].decode("latin-1"), keep_blank_values=True)
        response = await probe(self.channel.site.engine, self.path.decode(), query)
        self.answer(response or replies.Response(404, b"404 page not found\n", TEXT))

    async def _call(self, path: str) -> None:
        method = BY_PATH.get(path)
        if method is None:
            raise unsupported(path)
        body = self.content.read()
        texts = split_requests(body) if method.is_stream else [body]
        requests = [request_from_json(method.request, text) for text in texts]
        address = getattr(self.getClientAddress(), "host", "")
        login = Login(self.authenticator, address, self.transport)
        token = self._token()
        if method.open is not None:
            needs_leader = self.getHeader("grpc-metadata-hasleader") == "true"
            stream = JsonStream(self, self.channel.progress_seconds, needs_leader)
            receiver = await self._run(open_stream(login, token, method, stream))
            stream.start(receiver)
            for request in requests:
                if stream.is_open:
                    receive(receiver, stream, request)
        elif method.is_stream:
            messages = [await self._response(login, token, method, each) for each in requests]
            lines = [b'{"result":%b}\n' % to_json(message) for message in messages]
            self.answer(replies.Response(200, b"".join(lines)))
        else:
            message = await self._response(login, token, method, requests[0])
            await self._send(message, login.authenticator.clock)

    async def _response(self, login: Login, token: str, method: Method, request: Any) -> Any:
        """Return a message, or a LargeResponse."""
        responding = respond(login, token, method, request, lambda waited: self.channel is not None)
        message = await (self._run(responding) if method.waits else responding)
        if isinstance(message, LargeRange):
            return await message.read(lambda: self.channel is not None)
        return message

    async def _send(self, message: Message | LargeResponse, clock: Any) -> None:
        if not isinstance(message, LargeResponse):
            self.answer(replies.Response(200, to_json(message)))
            return
        pieces = await encode_in_pieces(message, clock, as_json=True)
        if len(pieces) > 1:
            send_pieces(self, replies.JSON, pieces, clock)
        else:
            self.answer(replies.Response(200, pieces[0]))

    def _run[T](self, work: Coroutine[Any, Any, T]) -> Deferred[T]:
        """Start ``work`` and return its Deferred, which is cancelled if the client disconnects."""
        running = Deferred.fromCoroutine(work)
        self.notifyFinish().addErrback(lambda reason: running.cancel())
        return running

    def _token(self) -> str:
        header = (self.getHeader("authorization") or "").strip()
        return header[7:].strip() if header[:7].lower() == "bearer " else header

    def _answer_error(self, error: EtcdError) -> None:
        text = str(error)
        body = msgspec.json.encode({"error": text, "code": error.code, "message": text})
        self.answer(replies.Response(HTTP_STATUS[error.code], body))


@implementer(IPushProducer)
@define(eq=False)
class JsonStream:
    """Streams a call's responses as newline-delimited JSON."""

    request: Any
    progress_seconds: float
    needs_leader: bool
    is_json: bool = True
    _is_paused: bool = field(default=False, init=False)
    _unsent: deque[bytes] = field(factory=deque, init=False)
    """The unwritten pieces of a large response, followed by any later responses.  They are written
    as the client reads, because Twisted would otherwise copy all of the data in one go."""
    _receiver: Receiver | None = field(default=None, init=False)

    def start(self, receiver: Receiver) -> None:
        self._receiver = receiver
        # HTTP/1.1 has no pings, so use TCP keepalive to detect dead clients.
        self.request.channel.transport.setTcpKeepAlive(True)
        self.request.setHeader(b"Content-Type", b"application/json")
        self.request.registerProducer(self, True)

    @property
    def is_open(self) -> bool:
        return self._receiver is not None

    def send(self, response: Message) -> None:
        self.send_encoded(to_json(response))

    @property
    def full(self) -> bool:
        return self._is_paused or bool(self._unsent)

    def send_encoded(self, response: bytes) -> None:
        if self._receiver is not None:
            write = self._unsent.append if self._unsent else self.request.write
            write(b'{"result":%b}\n' % response)

    def send_pieces(self, pieces: Sequence[bytes]) -> None:
        if self._receiver is not None:
            self._unsent += (b'{"result":', *pieces, b"}\n")
            self._send_more()

    def _send_more(self) -> None:
        while self._unsent and not self._is_paused:
            self.request.write(self._unsent.popleft())

    def end(self, error: EtcdError | None = None) -> None:
        if self._receiver is None:
            return
        self._receiver = None
        while self._unsent:
            self.request.write(self._unsent.popleft())
        if error is not None:
            status = HTTP_STATUS[error.code]
            text = str(error)
            about = {"grpc_code": error.code, "http_code": status, "message": text}
            about["http_status"] = replies.phrase(status).decode()
            self.request.write(msgspec.json.encode({"error": about}) + b"\n")
        self.request.unregisterProducer()
        self.request.finish()

    # -- the transport ----------------------------------------------------------------------------

    def pauseProducing(self) -> None:
        self._is_paused = True

    def resumeProducing(self) -> None:
        self._is_paused = False
        self._send_more()
        if self._receiver is not None and not self.full:
            self._receiver.resumed()

    def stopProducing(self) -> None:
        """Close the call, because the client has disconnected."""
        receiver, self._receiver = self._receiver, None
        self._unsent.clear()
        if receiver is not None:
            receiver.closed()
