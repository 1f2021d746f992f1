"""Commands of the WebSocket, and the requests of the REST API that do the same."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Self

from uring.client.errors import field
from uring.client.transport.json_text import Encode, encode
from uring.client.transport.requests import Answer, Request, unanswered
from uring.client.values import from_json
from uring.errors import NotFound, NotSupported, UringError

if TYPE_CHECKING:
    from uring.client.transport.requests import Feed

JSON = {"Content-Type": "application/json"}
_READS = frozenset({"Get", "Look", "List", "Lease", "Stamp"})
_WEBSOCKET_ONLY = frozenset({"Lock", "Unlock"})
_ACCEPTS = {"Stamp": NotFound.status, **dict.fromkeys(_WEBSOCKET_ONLY, NotSupported.status)}
_LEASE_METHODS = {"KeepAlive": "POST", "Revoke": "DELETE", "Lease": "GET"}


class Command:
    """A command for keys, leases or locks; see docs/reference/websocket.md.

    ``feed`` gets the messages that follow the reply.  A command that REST does not have is answered
    with the status of NotSupported where there is no WebSocket for it.
    """

    __slots__ = (
        "accepts",
        "feed",
        "fields",
        "is_read",
        "name",
        "repeatable",
        "stamp",
        "text",
        "was_sent",
    )

    def __init__(
        self,
        name: str,
        fields: dict[str, Any],
        repeatable: bool = False,
        feed: Feed | None = None,
        encode: Encode = encode,
    ) -> None:
        self.name, self.fields, self.repeatable, self.feed = name, fields, repeatable, feed
        self.text = encode(fields)  # at once, so that a wrong argument needs no connection
        self.is_read = name in _READS
        self.accepts = _ACCEPTS.get(name, 0)
        self.stamp: dict[str, Any] = {}
        """Further fields, which nodes of earlier releases would refuse."""
        self.was_sent = False
        """Whether it was written to a WebSocket."""

    def unanswered(self, reason: str) -> UringError:
        return unanswered(self.is_read, reason)

    def stamped(self, key: str, stamp: int) -> Self:
        """Add a stamp.  The lease of a lock serves as its key, and writes of keys have one."""
        has_key = self.name == "Lock" or "idempotency_key" in self.fields
        self.stamp = {"stamp": stamp} if has_key else {"stamp": stamp, "idempotency_key": key}
        return self

    def for_http(self) -> Request | None:
        """Return the request that does the same, if there is one."""
        if self.name in _WEBSOCKET_ONLY:
            return None
        fields = self.fields | self.stamp
        headers = headers_from(fields)
        method, target, body = _route(self.name, fields)
        if isinstance(body, dict):
            body, headers = encode(body), headers | JSON
        return Request(method, target, body, headers, self.repeatable)

    def from_http(self, answer: Answer) -> Answer:
        """Give a response the ``data`` that the WebSocket would have replied with."""
        name, code, data = self.name, answer.code, answer.data
        if (name in ("Get", "Delete") and code == 200) or (name == "Cas" and code == 409):
            answer.data = field(data, "value")
        elif name == "Put" and code in (200, 201):
            etag = answer.etag.removeprefix("W/").strip('"')
            answer.data = int(etag) if etag.isdigit() else 0
        return answer


def headers_from(fields: dict[str, Any]) -> dict[str, str]:
    """Remove the fields that are headers in REST, and return these."""
    headers = {}
    if "idempotency_key" in fields:
        headers["Idempotency-Key"] = fields.pop("idempotency_key")
    if "stamp" in fields:
        headers["Idempotency-Stamp"] = str(fields.pop("stamp"))
    revision = fields.pop("if_revision", None)
    if revision == 0:
        headers["If-None-Match"] = "*"
    elif revision is not None:
        headers["If-Match"] = f'"{revision}"'
    return headers


def _route(name: str, fields: dict[str, Any]) -> tuple[str, str, Any]:
    """Return the method, the path with its query, and the body."""
    if name in _LEASE_METHODS:
        return _LEASE_METHODS[name], f"/lease/{fields['lease']}", None
    if name in ("Grant", "Txn"):
        return "POST", "/lease" if name == "Grant" else "/txn", fields
    if name == "Stamp":
        return "GET", "/stamp", None
    if name == "List":
        return "GET", f"/kv{query(**fields)}", None
    target = path("kv", fields.pop("key"))
    if name in ("Get", "Look"):
        detail = {"detail": "true"} if name == "Look" else {}
        return "GET", target + query(False, **fields, **detail), None
    if name == "Cas":
        return "POST", f"{target}/cas", fields
    if name == "Delete":
        return "DELETE", target, None
    target += query(lease=fields["lease"]) if "lease" in fields else ""
    value = fields["store"]
    # Escaped in JSON, a large text could exceed the limit of a body.
    if isinstance(value, str) and len(value) < 1 << 16:
        return "POST", target, {"value": value}
    return "PUT", target, value.encode() if isinstance(value, str) else from_json(value)


def path(*segments: str) -> str:
    """Return a path; each segment is escaped, slashes in keys included."""
    from urllib.parse import quote  # calls over the WebSocket never need it

    return "".join("/" + quote(segment, safe="") for segment in segments)


def query(stale: bool = False, /, **parameters: Any) -> str:
    """Return the query of a URL with its question mark, or nothing."""
    from urllib.parse import urlencode

    if stale:
        parameters["consistency"] = "stale"
    return f"?{urlencode(parameters)}" if parameters else ""
