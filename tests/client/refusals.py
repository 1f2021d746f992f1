"""The errors with which a node can refuse a watch."""

from uring.errors import (
    BadRequest,
    Forbidden,
    InternalError,
    NoLeader,
    Overloaded,
    TooManyFailures,
    Unauthorized,
)

REFUSALS = BadRequest, Forbidden, InternalError, NoLeader, Overloaded, TooManyFailures, Unauthorized
