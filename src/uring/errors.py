"""The errors that nodes send to clients and to each other.

Identify an error by its class or its stable code, because the message may change at any time.
The tables in docs/reference/errors.md are generated from the docstrings of these classes.
"""

from collections.abc import Callable, Sequence
from functools import wraps


class UringError(Exception):
    """The base class of all errors that a request can fail with."""

    code: str = "internal_error"
    """The error's stable name, which is the same in all protocols."""
    status: int = 500
    """The HTTP status code, which WebSocket replies also use."""
    definite: bool = True
    """True if the request definitely had no effect; False if it may have, or still might."""
    retry_after: int | None = None
    """Seconds to wait before retrying; None if waiting will not help."""
    unconfirmed: Sequence[str] = ()
    """If ``Timers.set_many`` has failed, the names of the timers that may not have been set."""

    def __init__(self, detail: str = "", retry_after: int | None = None) -> None:
        """Create the error; ``retry_after`` overrides the class's default."""
        super().__init__(detail)
        if retry_after is not None:
            self.retry_after = retry_after


class BadRequest(UringError):
    """The request is malformed, or a key or value is too long, so retrying will not help."""

    code = "bad_request"
    status = 400


class Unauthorized(UringError):
    """The access token is missing or unknown."""

    code = "unauthorized"
    status = 401


class Forbidden(UringError):
    """The access token lacks permission, or the request came from a disallowed web origin."""

    code = "forbidden"
    status = 403


class NotFound(UringError):
    """The key, lease, member, token or path does not exist."""

    code = "not_found"
    status = 404


class MethodNotAllowed(BadRequest):
    """The path does not support this HTTP method.  The Allow header lists the valid methods."""

    code = "method_not_allowed"
    status = 405


class Conflict(UringError):
    """The request conflicts with the current state."""

    code = "conflict"
    status = 409


class FutureRevision(Conflict):
    """The requested revision does not exist yet."""

    code = "future_revision"


class Compacted(UringError):
    """The requested revision is older than the retained history."""

    code = "compacted"
    status = 410


class StampExpired(UringError):
    """The Idempotency-Stamp header is too old or comes from another cluster.

    An earlier attempt may have taken effect.
    """

    code = "stamp_expired"
    status = 410


class PreconditionFailed(UringError):
    """A request's condition failed, the ring has no size yet, or the nodes need an upgrade."""

    code = "precondition_failed"
    status = 412


class TooLarge(BadRequest):
    """The request as a whole, or its response, exceeds a limit."""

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
    """The Host header does not name this node.  To allow another name, use --allow-host."""

    code = "wrong_host"
    status = 421


class IdempotencyKeyReused(BadRequest):
    """A different request already used this Idempotency-Key."""

    code = "idempotency_key_reused"
    status = 422


class UpgradeRequired(BadRequest):
    """The path requires a WebSocket connection."""

    code = "upgrade_required"
    status = 426


class TlsRequired(BadRequest):
    """This port requires TLS, so connect with https://."""

    code = "tls_required"


class TooManyFailures(UringError):
    """Too many invalid tokens have come from this client's address."""

    code = "too_many_failures"
    status = 429
    retry_after = 1


class TooManyRequests(UringError):
    """A rate limit has no room for a REST request's call.  Python raises ``RateLimited``."""

    code = "too_many_requests"
    status = 429


class InternalError(UringError):
    """The node failed unexpectedly; see its log for details."""

    definite = False


class UnknownMethod(BadRequest):
    """The node does not support this HTTP method on any path."""

    code = "unknown_method"
    status = 501


class NotSupported(BadRequest):
    """This feature is unavailable when uring stores its data in etcd."""

    code = "not_supported"
    status = 501


class Unavailable(UringError):
    """The node is stopping, installing a snapshot, or not ready.  Retry, or use another node."""

    code = "unavailable"
    status = 503
    retry_after = 1


class NoLeader(Unavailable):
    """The cluster has no leader: an election is under way, or there is no quorum."""

    code = "no_leader"


class NotLeader(Unavailable):
    """A request was forwarded to a node that is not the leader.  Clients never see this error."""

    code = "not_leader"


class NotMember(Unavailable):
    """The node has not been added to a cluster."""

    code = "not_member"


class OtherCluster(Unavailable):
    """The request was meant for a cluster that was replaced or restored, or is elsewhere."""

    code = "other_cluster"


class Overloaded(Unavailable):
    """The node has too many pending requests."""

    code = "overloaded"


class StillLearning(Unavailable):
    """The member was added and will become a voter once it has caught up."""

    code = "still_learning"
    status = 202


class OutcomeUnknown(UringError):
    """The request timed out or the node stopped, so the request may or may not take effect."""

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
"""Maps each error code to its class."""

_BY_STATUS: dict[int, type[UringError]] = {kind.status: kind for kind in reversed(ERRORS.values())}
"""Maps each HTTP status to its most general error class, which is the first one defined."""


def error_class(code: object, status: int) -> type[UringError] | None:
    """Return the class for a received error, or None if both its code and status are unknown.

    A newer release may send an unknown code, in which case the class is chosen by HTTP status.
    """
    found = ERRORS.get(code) if isinstance(code, str) else None
    return found or _BY_STATUS.get(status)


class NodeFailure(Exception):
    """A background task that the node depends on has failed.  Clients never see this error."""

    stops_node = True
    """Whether the node shuts down if this error goes uncaught (see uring.server.log_observers)."""


def stops_node_on_error[**P, T](work: Callable[P, T]) -> Callable[P, T]:
    """Wrap ``work`` so that any exception becomes a NodeFailure, which stops the node.

    Use this decorator on callbacks and timers whose failure would leave part of the node broken.
    """

    @wraps(work)
    def run(*args: P.args, **kwargs: P.kwargs) -> T:
        try:
            return work(*args, **kwargs)
        except Exception as error:
            raise NodeFailure(f"{work.__qualname__}: {type(error).__name__}: {error}") from error

    return run
