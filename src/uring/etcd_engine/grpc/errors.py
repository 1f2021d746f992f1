"""Classifies etcd's errors: whether the call may have taken effect, and whether to retry it.

Errors are recognised by their message, because the status codes differ between etcd versions.  For
example, a learner responds with UNAVAILABLE in etcd 3.5, but with FAILED_PRECONDITION in 3.6.
"""

from copy import copy
from enum import Enum

from uring import errors
from uring.core.etcd_protocol.messages import Code
from uring.errors import Unavailable, UringError
from uring.utils.runtime.base import Task

CLOSED = "the connection to etcd was closed"


class Kind(Enum):
    REFUSED = "the call had no effect, and every member would refuse it"
    NOT_STARTED = "the call had no effect, and another member may serve it"
    IN_DOUBT = "the call may take effect, and another member may serve it"
    NEEDS_LOGIN = "the call had no effect, because its token is missing or too old"


NO_LEADER = "etcdserver: no leader"
LOGIN_IS_OFF = "authentication is not enabled"
PERMISSION_DENIED = "permission denied"
COMPACTED = "has been compacted"
FUTURE_REVISION = "future revision"
LEASE_NOT_FOUND = "lease not found"
LEASE_EXISTS = "lease already exists"
KEY_NOT_FOUND = "key not found"
NO_SPACE = "database space exceeded"
"""etcd's error message for an exceeded quota.

Unlike etcd's other rejections, this error does not prove that the call had no effect.  etcd still
applies the writes that are already in its log, but responds to them with this error.
"""
TOO_LARGE = ("too many operations", "request is too large", "message larger than max")

_NOT_STARTED = (
    NO_LEADER,
    "not supported for learner",
    "not capable",
    "corrupt cluster",
    "proposal dropped",
    "too many requests",
    "not a primary lessor",
)
_NEEDS_LOGIN = (
    "invalid auth token",
    "user name is empty",
    "revision of auth store is old",
    "revision in header is old",
)
_DEFINITE = frozenset(
    (
        Code.INVALID_ARGUMENT,
        Code.NOT_FOUND,
        Code.PERMISSION_DENIED,
        Code.RESOURCE_EXHAUSTED,
        Code.FAILED_PRECONDITION,
        Code.OUT_OF_RANGE,
        Code.UNIMPLEMENTED,
    )
)
_SIZE = "etcd accepts 1.5 MiB, or more with --max-request-bytes"
_MEANINGS: dict[str, tuple[type[UringError], str]] = {
    LEASE_NOT_FOUND: (errors.Conflict, "the lease does not exist, or has expired"),
    LEASE_EXISTS: (errors.Conflict, "a lease with this ID exists already"),
    KEY_NOT_FOUND: (
        errors.Conflict,
        "the key does not exist, so it has no value or lease to keep",
    ),
    "duplicate key": (errors.BadRequest, "a transaction can change each key only once"),
    COMPACTED: (errors.Compacted, "the revision was compacted"),
    FUTURE_REVISION: (errors.FutureRevision, "etcd has not reached the revision yet"),
    TOO_LARGE[0]: (
        errors.TooLarge,
        "etcd accepts transactions of up to 127 operations, or more with --max-txn-ops",
    ),
    TOO_LARGE[1]: (errors.TooLarge, _SIZE),
    TOO_LARGE[2]: (errors.TooLarge, _SIZE),
    PERMISSION_DENIED: (errors.Forbidden, "the etcd user has no permission for these keys"),
    NO_SPACE: (
        errors.DiskFull,
        "etcd's database has reached its quota; compact and defragment etcd, or raise the quota, "
        "and then run `etcdctl alarm disarm`",
    ),
}
"""Maps substrings of etcd's error messages to the equivalent uring error class and message."""


class CallFailed(Exception):
    """A single attempt at a call has failed.  ``kind`` says whether it can be retried."""

    def __init__(self, text: str, kind: Kind) -> None:
        super().__init__(text)
        self.kind = kind

    @classmethod
    def of_status(cls, code: int, text: str) -> CallFailed:
        if any(part in text for part in _NEEDS_LOGIN) or code == Code.UNAUTHENTICATED:
            return cls(text, Kind.NEEDS_LOGIN)
        if any(part in text for part in _NOT_STARTED):
            return cls(text, Kind.NOT_STARTED)
        is_refused = code in _DEFINITE or any(part in text for part in _MEANINGS)
        return cls(text or f"status {code}", Kind.REFUSED if is_refused else Kind.IN_DOUBT)


class Refusal(Exception):
    """etcd has rejected a call.  The exception's message is etcd's error message."""

    def __init__(self, text: str, is_repeated: bool = False) -> None:
        super().__init__(text)
        self.is_repeated = is_repeated
        """Whether an earlier attempt, whose response was lost, may have taken effect."""

    def says(self, *parts: str) -> bool:
        return any(part in str(self) for part in parts)

    def to_error(self) -> UringError:
        """Return the error that a uring node would raise for the same problem."""
        for part, (kind, reason) in _MEANINGS.items():
            if self.says(part):
                return kind(reason)
        return errors.BadRequest(f"etcd has refused the request: {self}")


def full_in_doubt(refusal: Refusal) -> errors.OutcomeUnknown:
    """Return the error for a write that etcd may have applied despite responding with NO_SPACE."""
    return errors.OutcomeUnknown(f"the request may have taken effect; {refusal.to_error()}")


class LoginFailed(Unavailable):
    """etcd requires a login, or has rejected the password."""


def raise_shared_error(task: Task[None]) -> None:
    """Raise the error of a finished task that several callers share, if it has failed."""
    if isinstance(task.error, UringError):
        raise copy(task.error)  # a copy gives each caller a separate traceback
    task.result()
