"""Calls of etcd's API as JSON, at any of several endpoints."""

from __future__ import annotations

import re
from typing import Any, TypeVar

import msgspec
from attrs import define
from twisted.internet.defer import CancelledError
from twisted.internet.interfaces import IProtocol
from twisted.web.client import _HTTP11ClientFactory

from uring.client.endpoints import SECURE
from uring.client.http import TwistedTransport
from uring.client.reactor import cancellable
from uring.client.transport import Answer, Request
from uring.errors import BadRequest, DiskFull, Forbidden, Unavailable, UringError
from uring.etcd_protocol.encoding import Message, to_json
from uring.keyspace.commands import Refused

M = TypeVar("M", bound=Message)

RESOURCE_EXHAUSTED = 8
CONNECTIONS_MAX = 64
"""Idle connections that are kept for each endpoint."""
_NOT_STARTED = re.compile("no leader|proposal dropped|too many requests|not a primary lessor")
"""Errors of etcd after which a write has certainly not taken effect."""

_REFUSED = {
    "lease not found": ("conflict", "the lease does not exist, or has expired"),
    "duplicate key": ("bad_request", "a transaction can change each key only once"),
    "key not found": (
        "conflict",
        "the key does not exist, so that it has no value or lease to keep",
    ),
    "has been compacted": ("compacted", "the revision was compacted"),
    "future revision": ("future_revision", "etcd has not reached the revision yet"),
    "too many operations": (
        "too_large",
        "etcd accepts transactions of up to 127 operations, or more with --max-txn-ops",
    ),
    "too large": ("too_large", "etcd accepts 1.5 MiB, or more with --max-request-bytes"),
    "permission denied": ("forbidden", "the user of etcd has no permission for these keys"),
}
"""Parts of etcd's errors, with the codes and reasons that our own nodes have for them."""


class Refusal(Exception):
    """etcd has refused a request, which had no effect.  The text is etcd's."""


class _Read(Request):
    is_read = True


class _QuietFactory(_HTTP11ClientFactory):
    noisy = False


class EtcdTransport(TwistedTransport):
    """Tells for each failed request whether it may have taken effect."""

    def __init__(self, *args: Any, **options: Any) -> None:
        super().__init__(*args, **options)
        self._pool.maxPersistentPerHost = CONNECTIONS_MAX
        self._pool._factory = _QuietFactory

    async def close(self) -> None:
        self._pool.cachedConnectionTimeout = 0  # for those whose request has not ended
        await super().close()

    async def _send(self, request: Request, endpoint: str, limit: float) -> Answer:
        answer = await super()._send(request, endpoint, limit)
        text, code = error_of(answer.data)
        if code == RESOURCE_EXHAUSTED and "space" in text:
            raise DiskFull(f"{endpoint}: {text}; compact and defragment etcd, or raise its quota")
        if answer.code < 500 and code != RESOURCE_EXHAUSTED:
            return answer
        if _NOT_STARTED.search(text):
            raise Unavailable(f"{endpoint}: {text}")
        raise request.unanswered(f"{endpoint}: {text}")

    async def open_stream(self, path: str, body: bytes, protocol: IProtocol) -> None:
        """Let ``protocol`` receive a response that does not end.  Raises Unavailable."""
        scheme = "" if self.endpoint.startswith(SECURE) else "http://"
        url = f"{scheme}{self.endpoint}{path}"
        opening = cancellable(self._http.request("POST", url, data=body, unbuffered=True))
        try:
            response = await opening.addTimeout(self.attempt_seconds, self._reactor)
        except CancelledError:
            raise
        except Exception as error:
            self.move_on()
            raise Unavailable(f"{url}: {type(error).__name__}: {error}") from error
        response.deliverBody(protocol)


@define(eq=False)
class Calls:
    transport: EtcdTransport

    async def call(
        self,
        path: str,
        message: Message,
        shape: type[M],
        *,
        is_read: bool = False,
        again: bool = False,
    ) -> M:
        """Return the response to ``message``.

        A request that may have taken effect is sent again only with ``is_read`` or ``again``.
        Raises Refusal, and UringError if no endpoint could serve the request.
        """
        kind = _Read if is_read else Request
        request = kind("POST", f"/v3/{path}", to_json(message), repeatable=again)
        answer = await self.transport.ask(request)
        if answer.code != 200:
            raise Refusal(error_of(answer.data)[0])
        data = answer.data
        if isinstance(data, dict) and "result" in data:  # the only response of a stream
            data = data["result"]
        try:
            return msgspec.convert(data, shape, strict=False)
        except msgspec.ValidationError as error:
            raise request.unanswered(f"this is not etcd: {error}") from None


def error_of(data: Any) -> tuple[str, int]:
    """Return the text and the code of an error."""
    if not isinstance(data, dict):
        return str(data)[:200], 0
    found = data.get("error")
    about = found if isinstance(found, dict) else data
    return str(about.get("message") or found or ""), int(about.get("code") or 0)


def to_refused(refusal: Refusal) -> Refused | UringError:
    """Return the result of a command that etcd has refused."""
    text = str(refusal)
    for part, (code, reason) in _REFUSED.items():
        if part in text:
            return Refused(code, reason)
    return Forbidden(f"etcd does not allow this: {text}") if "auth" in text else BadRequest(text)
