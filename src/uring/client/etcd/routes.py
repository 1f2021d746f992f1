"""The calls of the client alone that only REST has, as calls of the functions behind the routes."""

from __future__ import annotations

import inspect
from collections.abc import Awaitable, Callable
from io import BytesIO
from typing import Any
from urllib.parse import unquote

from twisted.web.http_headers import Headers
from werkzeug.exceptions import HTTPException

import uring
from uring.api.authentication import PUBLIC, is_about_the_node
from uring.api.client_limits import Limits
from uring.api.rest.keys import PREFIXES
from uring.api.rest.resource import Rest
from uring.api.rest.route_table import REST_OF_PATH
from uring.api.schema import replies
from uring.client.transport.requests import Answer, Request
from uring.engine.interface import Engine
from uring.errors import NotFound, TooLarge, Unavailable, UringError
from uring.etcd_engine.engine import EtcdEngine


class _Request:
    """The part of Twisted's request that the routes use."""

    def __init__(self, request: Request) -> None:
        self.method, self.uri = request.method.encode(), request.path.encode()
        self.path = self.uri.partition(b"?")[0]
        self.content = BytesIO(request.body or b"")
        self.requestHeaders = Headers({name: [value] for name, value in request.headers.items()})
        self.code = 200

    def setResponseCode(self, code: int, phrase: bytes = b"") -> None:
        self.code = code

    def setHeader(self, name: bytes, value: bytes) -> None:
        """The client reads none of them."""

    def getHeader(self, name: bytes) -> bytes | None:
        values = self.requestHeaders.getRawHeaders(name)
        return values[-1] if values else None

    def isSecure(self) -> bool:
        return False


async def respond(
    engine: EtcdEngine, authenticate: Callable[[], Awaitable[Engine]], given: Request
) -> Answer:
    """Return the answer of a route.  Raises UringError if etcd cannot be used at all."""
    request = _Request(given)
    # Without a leader, this takes as long as the attempt to read the tokens.
    asking = engine.runtime.start(engine.health.refresh()) if is_about_the_node(request) else None
    try:
        guard = await authenticate()
    except Unavailable:
        if asking is None or engine.access.required:
            raise
        guard = engine
    if asking is not None:
        await asking.join()
    try:
        body = await _call(engine if request.path in PUBLIC else guard, request)
    except UringError as error:
        return Answer.of(error.status, replies.refused(error).body)
    return Answer.of(request.code, body)


async def _call(engine: Engine, request: _Request) -> bytes:
    limits = Limits()
    # Only a command that is too large for a message is sent to the routes of single keys.
    if request.path.startswith(PREFIXES) or len(request.content.getbuffer()) > limits.body_bytes:
        raise TooLarge("the request is too large; a value can have up to 1 MiB")
    try:
        path, method = unquote(request.path), request.method.decode()
        handler, arguments = Rest.app.url_map.bind("").match(path, method)
    except HTTPException:
        raise NotFound("there is nothing at this path") from None
    rest = Rest(engine, limits, uring.__version__, counts=lambda: (0, 0), bounds={})
    named = {name: value for name, value in arguments.items() if name != REST_OF_PATH}
    body: Any = handler(rest, request, **named)
    return await body if inspect.isawaitable(body) else body  # type: ignore[no-any-return]
