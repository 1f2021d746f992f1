"""Errors raised by the client itself.  Errors sent by nodes are in :mod:`uring.errors`."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any

from uring.core.recipes.errors import InvalidType as InvalidType
from uring.core.recipes.errors import InvalidValue as InvalidValue
from uring.errors import BadRequest, Forbidden, Unauthorized, UringError, error_class
from uring.utils.runtime.errors import CertificateExpired as CertificateExpired
from uring.utils.runtime.errors import CertificateNotValidYet as CertificateNotValidYet
from uring.utils.runtime.errors import CertificateRefused as CertificateRefused
from uring.utils.runtime.errors import OwnCertificateExpired as OwnCertificateExpired
from uring.utils.runtime.errors import TlsFailed as TlsFailed
from uring.utils.runtime.errors import TlsNotSpoken as TlsNotSpoken
from uring.utils.runtime.errors import Unreachable as Unreachable
from uring.utils.runtime.errors import WrongCertificate as WrongCertificate

RETRY_SECONDS = 0.25
MALFORMED = (AttributeError, KeyError, TypeError, ValueError)
"""The exceptions that parsing can raise if a response has an unexpected structure."""


class ProtocolError(UringError):
    """The response did not come from a uring node; the request may have taken effect."""

    code = "protocol_error"
    status = 502
    definite = False


def error_from(status: int, answer: Any) -> UringError:
    """Return the exception for a response with a status of 400 or higher.

    ``answer`` is normally the node's RFC 9457 problem details object, taken from the REST body or
    from the WebSocket reply's ``error`` field.  Any other content is assumed to come from another
    program, such as a proxy.
    """
    problem = answer if isinstance(answer, Mapping) else {}
    code, detail, wait = (problem.get(name) for name in ("code", "detail", "retry_after"))
    detail = detail or problem.get("message")  # etcd's API calls the field "message"
    if not isinstance(detail, str):
        excerpt = " ".join(answer.split())[:200] if isinstance(answer, str) else ""
        detail = f"status {status}" + (f": {excerpt}" if excerpt else "")
    # A 4xx status means that the request had no effect, even if its error code is unknown to us.
    unknown = BadRequest if 400 <= status < 500 else ProtocolError
    error = (error_class(code, status) or unknown)(detail, wait if isinstance(wait, int) else None)
    if isinstance(code, str):
        error.code = code
    return error


@contextmanager
def parsing(answer: object, expected: str) -> Iterator[None]:
    """Convert errors raised while the block parses ``answer`` into ProtocolError."""
    try:
        yield
    except MALFORMED as error:
        raise ProtocolError(f"the response is not {expected}: {answer!r:.200}") from error


def field(found: Any, name: str) -> Any:
    """Return a field of a JSON object, or raise ProtocolError if the field is missing."""
    with parsing(found, f"an object with {name!r}"):
        return found[name]


def is_transient(error: UringError) -> bool:
    """Return whether the request that raised ``error`` might succeed if retried unchanged."""
    if isinstance(error, Unauthorized):
        return error.retry_after is not None  # the transport expects a new token
    return not isinstance(error, BadRequest | Forbidden)
