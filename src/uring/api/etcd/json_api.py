"""The JSON form of etcd's API over HTTP/1.1, with the paths of etcd's own engine."""

from __future__ import annotations

from collections.abc import Coroutine
from typing import Any, TypeVar

import msgspec
from attrs import define, field
from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.interfaces import IPushProducer
from zope.interface import implementer

from uring.api.etcd.auth import Login
from uring.api.etcd.calls import open_stream, receive, respond
from uring.api.etcd.errors import HTTP_STATUS, EtcdError, translate
from uring.api.etcd.large_responses import encode_in_pieces, is_large
from uring.api.etcd.maintenance import VERSION
from uring.api.etcd.methods import BY_PATH, unsupported
from uring.api.etcd.streams import Receiver
from uring.api.http.large_bodies import send_pieces
from uring.api.http.request import UringRequest
from uring.api.schema import replies
from uring.errors import UringError
from uring.etcd_protocol.encoding import request_from_json, to_json
from uring.etcd_protocol.messages import Response

VERSIONS = msgspec.json.encode({"etcdserver": VERSION, "etcdcluster": VERSION})
T = TypeVar("T")
TEXT = b"text/plain; charset=utf-8"


class JsonRequest(UringRequest):
    """A request to the JSON form of the API, after the same checks as for REST."""

    content: Any

    def refuse(self, error: UringError) -> None:
        self._answer_error(translate(error))

    def render(self, resrc: Any) -> None:
        """Respond to the request.  ``resrc``, the root of REST, is used only for the metrics."""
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
            elif self.path == b"/health":
                await self._health()
            else:
                self.answer(replies.Response(404, b"404 page not found\n", TEXT))
        except CancelledError:
            pass  # the client has disconnected
        except Exception as error:
            self._answer_error(translate(error))

    async def _health(self) -> None:
        status, reason = 200, ""
        try:
            await self.channel.site.engine.catch_up()
        except UringError as error:
            status, reason = 503, str(error)
        is_healthy = "false" if reason else "true"
        body = msgspec.json.encode({"health": is_healthy, "reason": reason})
        self.answer(replies.Response(status, body, TEXT))

    async def _call(self, path: str) -> None:
        method = BY_PATH.get(path)
        if method is None:
            raise unsupported(path)
        request = request_from_json(method.request, self.content.read())
        address = getattr(self.getClientAddress(), "host", "")
        login, token = Login(self.channel.site.authenticator, address), self._token()
        if method.open is not None:
            stream = JsonStream(self)
            receiver = await self._run(open_stream(login, token, method, stream))
            stream.start(receiver)
            receive(receiver, stream, request)
            return
        responding = respond(login, token, method, request, lambda waited: self.channel is not None)
        message = await (self._run(responding) if method.waits else responding)
        if is_large(message):
            pieces = await encode_in_pieces(message, login.authenticator.clock, as_json=True)
            if len(pieces) > 1:
                send_pieces(self, replies.JSON, pieces, login.authenticator.clock)
            else:
                self.answer(replies.Response(200, pieces[0]))
            return
        response = to_json(message)
        if method.is_stream:
            response = b'{"result":%b}\n' % response
        self.answer(replies.Response(200, response))

    def _run(self, work: Coroutine[Any, Any, T]) -> Deferred[T]:
        """Return the result of ``work``, which is cancelled if the client disconnects."""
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
    """Sends the responses of a call as JSON objects, one on each line."""

    request: Any
    full: bool = False
    needs_leader: bool = False
    _receiver: Receiver | None = field(default=None, init=False)

    def start(self, receiver: Receiver) -> None:
        self._receiver = receiver
        # HTTP/1.1 has no pings that would show whether the client still exists.
        self.request.channel.transport.setTcpKeepAlive(True)
        self.request.setHeader(b"Content-Type", b"application/json")
        self.request.registerProducer(self, True)

    def send(self, response: Response) -> None:
        if self._receiver is not None:
            self.request.write(b'{"result":%b}\n' % to_json(response))

    def end(self, error: EtcdError | None = None) -> None:
        if self._receiver is None:
            return
        self._receiver = None
        if error is not None:
            status, text = HTTP_STATUS[error.code], str(error)
            about = {"grpc_code": error.code, "http_code": status, "message": text}
            about["http_status"] = replies.phrase(status).decode()
            self.request.write(msgspec.json.encode({"error": about}) + b"\n")
        self.request.unregisterProducer()
        self.request.finish()

    # -- the transport ----------------------------------------------------------------------------

    def pauseProducing(self) -> None:
        self.full = True

    def resumeProducing(self) -> None:
        self.full = False
        if self._receiver is not None:
            self._receiver.resumed()

    def stopProducing(self) -> None:
        """Close the call, because the client has disconnected."""
        receiver, self._receiver = self._receiver, None
        if receiver is not None:
            receiver.closed()
