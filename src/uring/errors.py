"""All errors that nodes send to clients and to each other, each with a stable code.

Programs must use the code or the class of an error, because its text may change at any time.
docs/reference/errors.md shows the codes with the docstrings of their classes.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import wraps
from typing import ParamSpec, TypeVar

P = ParamSpec("P")
T = TypeVar("T")


class UringError(Exception):
    """The base class of all errors that a request can fail with."""

    code: str = "internal_error"
    """The stable name of the error in all protocols."""
    status: int = 500
    """The HTTP status.  The WebSocket uses it as well."""
    definite: bool = True
    """False if the request may still take effect; True if it did not and never will."""
    retry_after: int | None = None
    """Seconds to wait before retrying; None if waiting will not help."""

    def __init__(self, detail: str = "", retry_after: int | None = None) -> None:
        """``retry_after`` replaces the value of the class."""
        super().__init__(detail)
        if retry_after is not None:
            self.retry_after = retry_after


class BadRequest(UringError):
    """The request is malformed, so retrying will not help."""

    code = "bad_request"
    status = 400


class Unauthorized(UringError):
    """The token is missing or unknown."""

    code = "unauthorized"
    status = 401


class Forbidden(UringError):
    """The token, or the web page that sent the request, lacks permission."""

    code = "forbidden"
    status = 403


class NotFound(UringError):
    """The key, lease, member, token or path does not exist."""

    code = "not_found"
    status = 404


class MethodNotAllowed(BadRequest):
    """The path does not support this HTTP method.  The Allow header lists those that it does."""

    code = "method_not_allowed"
    status = 405


class Conflict(UringError):
    """The request conflicts with the current state."""

    code = "conflict"
    status = 409


class FutureRevision(Conflict):
    """The revision does not exist yet."""

    code = "future_revision"


class Compacted(UringError):
    """The revision is older than the retained history."""

    code = "compacted"
    status = 410


class StampExpired(UringError):
    """The stamp is too old, or from another cluster.  An earlier attempt may have taken effect."""

    code = "stamp_expired"
    status = 410


class PreconditionFailed(UringError):
    """A request's condition failed, the ring has no size yet, or a feature needs newer members."""

    code = "precondition_failed"
    status = 412


class TooLarge(BadRequest):
    """The request or response exceeds a limit."""

    code = "too_large"
    status = 413


class PathTooLong(BadRequest):
    """The request path is too long."""

    code = "path_too_long"
    status = 414


class UnsupportedEncoding(BadRequest):
    """The request has a Content-Encoding header, but nodes do not support encoded bodies."""

    code = "unsupported_encoding"
    status = 415


class WrongHost(BadRequest):
    """The Host header does not name this node.  Check its --advertise and --allow-host options."""

    code = "wrong_host"
    status = 421


class IdempotencyKeyReused(BadRequest):
    """Another request used the same Idempotency-Key."""

    code = "idempotency_key_reused"
    status = 422


class UpgradeRequired(BadRequest):
    """The path requires a WebSocket connection."""

    code = "upgrade_required"
    status = 426


class TlsRequired(BadRequest):
    """The port requires TLS: use https://."""

    code = "tls_required"


class TooManyFailures(UringError):
    """Too many invalid tokens came from this address."""

    code = "too_many_failures"
    status = 429
    retry_after = 1


class InternalError(UringError):
    """The node failed unexpectedly.  Its log has the details."""

    definite = False


class UnknownMethod(BadRequest):
    """No path supports this HTTP method."""

    code = "unknown_method"
    status = 501


class NotSupported(BadRequest):
    """The data is stored in etcd, which lacks this feature."""

    code = "not_supported"
    status = 501


class Unavailable(UringError):
    """The node is stopping, installing a snapshot, or not ready: retry, or try another node."""

    code = "unavailable"
    status = 503
    retry_after = 1


class NoLeader(Unavailable):
    """The cluster has no leader: an election is under way, or there is no quorum."""

    code = "no_leader"


class NotLeader(Unavailable):
    """A request was forwarded to a node that is not the leader.  Clients never see this."""

    code = "not_leader"


class NotMember(Unavailable):
    """The node has not been added to a cluster."""

    code = "not_member"


class Overloaded(Unavailable):
    """Too many requests are waiting."""

    code = "overloaded"


class StillLearning(Unavailable):
    """The member was added, and becomes a voter once it has caught up."""

    code = "still_learning"
    status = 202


class OutcomeUnknown(UringError):
    """The request may or may not take effect, because it timed out or the node stopped."""

    code = "outcome_unknown"
    status = 504
    definite = False


class DiskFull(UringError):
    """The disk is nearly full, or the quota is used up.  Reads and deletes still work."""

    code = "disk_full"
    status = 507


ERRORS: dict[str, type[UringError]] = {
    kind.code: kind
    for kind in list(globals().values())
    if isinstance(kind, type) and issubclass(kind, UringError) and kind is not UringError
}
"""Every error by its code."""

_BY_STATUS: dict[int, type[UringError]] = {kind.status: kind for kind in reversed(ERRORS.values())}
"""The first, and most general, error of each status."""


def error_class(code: object, status: int) -> type[UringError] | None:
    """Return the class of a received error, or None if neither code nor status are known.

    A newer program may send an unknown code.  In that case, the status selects the class.
    """
    found = ERRORS.get(code) if isinstance(code, str) else None
    return found or _BY_STATUS.get(status)


class NodeFailure(Exception):
    """Work that the whole node depends on has failed.  This error is never sent to clients."""

    stops_node = True
    """Whether the node stops if nothing catches the error: see uring.server.log_observers."""


def stops_node_on_error(work: Callable[P, T]) -> Callable[P, T]:
    """Turn every exception of ``work`` into a NodeFailure, which stops the node.

    Use this for callbacks and timers without which a part of the node would no longer work.
    """

    @wraps(work)
    def run(*args: P.args, **kwargs: P.kwargs) -> T:
        try:
            return work(*args, **kwargs)
        except Exception as error:
            raise NodeFailure(f"{work.__qualname__}: {type(error).__name__}: {error}") from error

    return run
