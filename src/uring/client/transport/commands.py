"""WebSocket commands, and their translation into equivalent REST requests."""

from typing import Any, Self

from uring.client.errors import field
from uring.client.transport.json_text import Encode, encode
from uring.client.transport.requests import Answer, Feed, Request, unanswered
from uring.core.recipes.values import from_json
from uring.errors import NotFound, NotSupported, UringError

JSON = {"Content-Type": "application/json"}
_READS = frozenset({"Get", "Look", "List", "Lease", "Stamp", "Holders"})
_WEBSOCKET_ONLY = frozenset({"Lock", "Unlock", "Holders"})
_ACCEPTS = {"Stamp": NotFound.status, **dict.fromkeys(_WEBSOCKET_ONLY, NotSupported.status)}
_REVISION_FIELDS = {"Txn": "revision", "List": "revision", "Look": "revision", "Lock": "token"}
_LEASE_METHODS = {"KeepAlive": "POST", "Revoke": "DELETE", "Lease": "GET"}


class Command:
    """A command for keys, leases or locks; see docs/reference/websocket.md.

    ``feed`` receives any messages that follow the reply.  If no WebSocket is available, a command
    without a REST equivalent gets a NotSupported reply.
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
        self.name = name
        self.fields = fields
        self.repeatable = repeatable
        self.feed = feed
        self.text = encode(fields)  # encode now, to reject invalid arguments before connecting
        self.is_read = name in _READS
        self.accepts = _ACCEPTS.get(name, 0)
        self.stamp: dict[str, Any] = {}
        """The extra fields that let nodes detect late duplicates."""
        self.was_sent = False
        """Whether the command has been written to a WebSocket."""

    def unanswered(self, reason: str) -> UringError:
        return unanswered(self.is_read, reason)

    def stamped(self, key: str, stamp: int) -> Self:
        """Add ``stamp``, a value from the cluster that lets nodes detect late duplicates.

        ``key`` is added as the idempotency key unless the command already has one.  A Lock command
        needs no key, because its lease ID serves that purpose.
        """
        has_key = self.name == "Lock" or "idempotency_key" in self.fields
        self.stamp = {"stamp": stamp} if has_key else {"stamp": stamp, "idempotency_key": key}
        return self

    def for_http(self) -> Request | None:
        """Return the equivalent REST request, or None if there is none."""
        if self.name in _WEBSOCKET_ONLY:
            return None
        fields = self.fields | self.stamp
        headers = headers_from(fields)
        method, target, body = _route(self.name, fields)
        if isinstance(body, dict):
            body = encode(body)
            headers = headers | JSON
        return Request(method, target, body, headers, self.repeatable)

    def revision_in(self, answer: Answer) -> int:
        """Return a revision that the cluster has reached according to ``answer``, or 0."""
        found = answer.data
        if self.name == "Put" and answer.rid is None:
            found = _revision_of(answer.etag)
        elif self.name in _REVISION_FIELDS and isinstance(found, dict):
            found = found.get(_REVISION_FIELDS[self.name])
        elif self.name != "Put":
            return 0
        return found if type(found) is int else 0

    def from_http(self, answer: Answer) -> Answer:
        """Convert a REST response's ``data`` to the form that a WebSocket reply would have."""
        name = self.name
        code = answer.code
        data = answer.data
        if (name in ("Get", "Delete") and code == 200) or (name == "Cas" and code == 409):
            answer.data = field(data, "value")
        elif name == "Put" and code in (200, 201):
            answer.data = _revision_of(answer.etag)
        return answer


def _revision_of(etag: str) -> int:
    number = etag.removeprefix("W/").strip('"')
    return int(number) if number.isdigit() else 0


def headers_from(fields: dict[str, Any]) -> dict[str, str]:
    """Remove the entries of ``fields`` that REST sends as headers, and return those headers."""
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
    """Return the HTTP method, the path and query string, and the body for a command."""
    if name in _LEASE_METHODS:
        return _LEASE_METHODS[name], f"/lease/{fields['lease']}", None
    if name in ("Grant", "Txn"):
        return "POST", "/lease" if name == "Grant" else "/txn", fields
    if name == "Stamp":
        return "GET", "/stamp", None
    if name == "List":
        return "GET", f"/kv{query(**fields)}", None
    if name == "DeletePrefix":
        return "DELETE", f"/kv{query(**fields)}", None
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
    # Send a large string as a raw body, because JSON escaping could push it over the size limit.
    if isinstance(value, str) and len(value) < 1 << 16:
        return "POST", target, {"value": value}
    return "PUT", target, value.encode() if isinstance(value, str) else from_json(value)


def path(*segments: str) -> str:
    """Join ``segments`` into a URL path, escaping each one, including any slashes in keys."""
    from urllib.parse import quote  # imported lazily, because WebSocket calls do not need it

    return "".join("/" + quote(segment, safe="") for segment in segments)


def query(stale: bool = False, /, **parameters: Any) -> str:
    """Return a URL query string, including its "?", or "" if there are no parameters."""
    from urllib.parse import urlencode

    if stale:
        parameters["consistency"] = "stale"
    return f"?{urlencode(parameters)}" if parameters else ""
