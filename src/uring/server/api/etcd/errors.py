"""The etcd API's errors.  Clients identify them by both status code and exact message."""

from typing import ClassVar

from google.protobuf.message import DecodeError
from twisted.logger import Logger

from uring import errors
from uring.core.etcd_protocol.encoding import TooManyFields
from uring.core.etcd_protocol.messages import Code
from uring.errors import UringError

_log = Logger(namespace="uring.etcd")

HTTP_STATUS = {
    Code.UNKNOWN: 500,
    Code.INVALID_ARGUMENT: 400,
    Code.NOT_FOUND: 404,
    Code.PERMISSION_DENIED: 403,
    Code.RESOURCE_EXHAUSTED: 429,
    Code.FAILED_PRECONDITION: 400,
    Code.OUT_OF_RANGE: 400,
    Code.UNIMPLEMENTED: 501,
    Code.INTERNAL: 500,
    Code.UNAVAILABLE: 503,
    Code.UNAUTHENTICATED: 401,
}
"""The HTTP status that the JSON API uses for each gRPC status code."""


class EtcdError(Exception):
    """An error to send to an etcd client."""

    def __init__(self, code: Code, text: str) -> None:
        super().__init__(text)
        self.code = code


class KnownError(EtcdError):
    """The base class for errors that etcd itself defines.

    Constants such as EMPTY_KEY are subclasses, not instances, so that each ``raise`` creates a new
    exception.  A shared module-level instance would leak memory: its traceback would keep every
    frame that it passed through alive, along with the requests in those frames.
    """

    content: ClassVar[tuple[Code, str]]

    def __init__(self) -> None:
        super().__init__(*self.content)


def _known(code: Code, text: str) -> type[KnownError]:
    return type("KnownError", (KnownError,), {"content": (code, text)})


def _etcd(code: Code, text: str) -> type[KnownError]:
    return _known(code, f"etcdserver: {text}")


EMPTY_KEY = _etcd(Code.INVALID_ARGUMENT, "key is not provided")
KEY_NOT_FOUND = _etcd(Code.INVALID_ARGUMENT, "key not found")
VALUE_PROVIDED = _etcd(Code.INVALID_ARGUMENT, "value is provided")
LEASE_PROVIDED = _etcd(Code.INVALID_ARGUMENT, "lease is provided")
TOO_MANY_OPERATIONS = _etcd(Code.INVALID_ARGUMENT, "too many operations in txn request")
DUPLICATE_KEY = _etcd(Code.INVALID_ARGUMENT, "duplicate key given in txn request")
TOO_LARGE = _etcd(Code.INVALID_ARGUMENT, "request is too large")
COMPACTED = _etcd(Code.OUT_OF_RANGE, "mvcc: required revision has been compacted")
FUTURE_REVISION = _etcd(Code.OUT_OF_RANGE, "mvcc: required revision is a future revision")
LEASE_NOT_FOUND = _etcd(Code.NOT_FOUND, "requested lease not found")
LEASE_EXISTS = _etcd(Code.FAILED_PRECONDITION, "lease already exists")
TTL_TOO_LARGE = _etcd(Code.OUT_OF_RANGE, "too large lease TTL")
MEMBER_NOT_FOUND = _etcd(Code.NOT_FOUND, "member not found")
PEER_URL_EXISTS = _etcd(Code.FAILED_PRECONDITION, "Peer URLs already exists")
NO_LEARNER = _etcd(Code.FAILED_PRECONDITION, "can only promote a learner member")
LEARNER_NOT_READY = _etcd(
    Code.FAILED_PRECONDITION, "can only promote a learner member which is in sync with leader"
)
NOT_LEADER = _known(Code.UNKNOWN, "election: not leader")
NO_ELECTED_LEADER = _known(Code.UNKNOWN, "election: no leader")
BAD_TRANSFEREE = _etcd(Code.FAILED_PRECONDITION, "bad leader transferee")
BAD_MEMBER_URLS = _etcd(Code.INVALID_ARGUMENT, "given member URLs are invalid")
NO_USER = _etcd(Code.INVALID_ARGUMENT, "user name is empty")
WRONG_PASSWORD = _etcd(Code.INVALID_ARGUMENT, "authentication failed, invalid user ID or password")
AUTH_NOT_ENABLED = _etcd(Code.FAILED_PRECONDITION, "authentication is not enabled")
INVALID_TOKEN = _etcd(Code.UNAUTHENTICATED, "invalid auth token")
PERMISSION_DENIED = _etcd(Code.PERMISSION_DENIED, "permission denied")
NO_LEADER = _etcd(Code.UNAVAILABLE, "no leader")
TIMED_OUT = _etcd(Code.UNAVAILABLE, "request timed out")
TOO_MANY_REQUESTS = _etcd(Code.RESOURCE_EXHAUSTED, "too many requests")
NO_SPACE = _etcd(Code.RESOURCE_EXHAUSTED, "mvcc: database space exceeded")

_EXACT: dict[type[UringError], type[KnownError]] = {
    errors.Unauthorized: INVALID_TOKEN,
    errors.TooManyFailures: WRONG_PASSWORD,
    errors.Forbidden: PERMISSION_DENIED,
    errors.TooLarge: TOO_LARGE,
    errors.NoLeader: NO_LEADER,
    errors.Overloaded: TOO_MANY_REQUESTS,
    errors.OutcomeUnknown: TIMED_OUT,
    errors.DiskFull: NO_SPACE,
    errors.Compacted: COMPACTED,
    errors.FutureRevision: FUTURE_REVISION,
}
_CODES: dict[type[UringError], Code] = {
    errors.BadRequest: Code.INVALID_ARGUMENT,
    errors.NotFound: Code.NOT_FOUND,
    errors.Conflict: Code.FAILED_PRECONDITION,
    errors.PreconditionFailed: Code.FAILED_PRECONDITION,
    errors.Unavailable: Code.UNAVAILABLE,
    errors.InternalError: Code.INTERNAL,
}


def translate(error: Exception) -> EtcdError:
    """Convert ``error`` to an EtcdError, keeping its message if etcd has no equivalent.

    Call this from an ``except`` block, so that it can log an unexpected error's traceback.
    """
    if isinstance(error, EtcdError):
        return error
    if isinstance(error, TooManyFields):
        return TOO_MANY_OPERATIONS()
    if isinstance(error, DecodeError):
        return EtcdError(Code.INVALID_ARGUMENT, str(error))
    for kind in type(error).__mro__:
        if kind in _EXACT:
            return _EXACT[kind]()
        if kind in _CODES:
            return EtcdError(_CODES[kind], str(error))
    _log.failure("an etcd API call failed")
    return EtcdError(Code.INTERNAL, "the node failed unexpectedly, and has logged the reason")
