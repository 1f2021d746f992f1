"""Errors that the client itself raises; those that nodes send are in :mod:`uring.errors`."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any

from uring.client.endpoints import SECURE
from uring.errors import BadRequest, Unavailable, UringError, error_class


class Unreachable(Unavailable):
    """There is no connection to any of the endpoints; nothing was sent."""

    code = "unreachable"


class TlsFailed(Unreachable):
    """The TLS handshake failed, for example because the certificate is not trusted."""

    code = "tls_failed"


class TlsNotSpoken(TlsFailed):
    """The endpoint begins with https://, but the node does not speak TLS."""

    code = "tls_not_spoken"


class CertificateExpired(TlsFailed):
    """The certificate of a node is no longer valid."""

    code = "certificate_expired"


class WrongCertificate(TlsFailed):
    """The certificate of the node is for another name than the one in the endpoint."""

    code = "wrong_certificate"


class CertificateRefused(TlsFailed):
    """The node requires a certificate of the client, which has none that the node accepts."""

    code = "certificate_refused"


class InvalidValue(BadRequest, ValueError):
    """An argument has a value that is not allowed; nothing was sent."""


class InvalidType(BadRequest, TypeError):
    """An argument has the wrong type; nothing was sent."""


class ProtocolError(UringError):
    """The answer does not come from a node of uring; the request may have taken effect."""

    code = "protocol_error"
    status = 502
    definite = False


_NO_MEMBER = "no member of etcd can be reached"
_REASONS = {
    "ConnectionRefusedError": "connection refused",
    "DNSLookupError": "unknown host name",
    "gaierror": "unknown host name",
    "TCPTimedOutError": "no answer",
    "TimeoutError": "no answer",
}
"""Exceptions of Twisted and of the standard library, which use the same names in part."""


def unreachable(endpoint: str, cause: BaseException) -> Unreachable:
    """Return the error for a connection that failed."""
    name = type(cause).__name__
    reason = _REASONS.get(name) or getattr(cause, "strerror", None) or str(cause) or name
    return Unreachable(f"{endpoint} ({reason})")


def none_reachable(failures: Sequence[UringError]) -> Unreachable:
    """Return the exception for endpoints none of which can be reached, with what to do."""
    for failure in reversed(failures):
        if is_about_etcd(failure):
            return Unreachable(str(failure))
    found = Unreachable(
        f"no node can be reached at {', '.join(map(str, failures))}; start the cluster, or specify "
        "its nodes: Client('HOST:PORT', ...) in Python, uring -e HOST:PORT,... in a shell"
    )
    found.__cause__ = failures[-1].__cause__
    return found


def etcd_unreachable(reasons: str) -> Unreachable:
    """Return the exception for a cluster of etcd none of whose members can be reached."""
    return Unreachable(f"{_NO_MEMBER}: {reasons}")


def is_about_etcd(error: Exception) -> bool:
    """Recognise the result of :func:`etcd_unreachable`, which a reply carries only as a text."""
    return isinstance(error, Unreachable) and str(error).startswith(_NO_MEMBER)


def refuses_certificate(reason: str) -> bool:
    """Tell whether OpenSSL's ``reason`` is a server's alert about the client's certificate."""
    _, _, alert = reason.lower().replace("_", " ").partition("alert ")
    return "certificate" in alert or alert.startswith(("unknown ca", "decrypt error"))


def tls_failed(endpoint: str, reason: str, names: Sequence[str] = ()) -> TlsFailed:
    """Return the error for a failed TLS handshake; ``reason`` is OpenSSL's.

    ``names`` are those in the certificate of the node.
    """
    if "mismatch" in reason:
        shown = f": {', '.join(names)!r:.500}" if names else ""
        return WrongCertificate(f"the certificate of {endpoint} is for another name{shown}")
    if "certificate has expired" in reason:
        return CertificateExpired(f"the certificate of {endpoint} has expired; renew it")
    if refuses_certificate(reason):
        alert = reason.lower().replace("_", " ").partition("alert ")[2]
        return CertificateRefused(
            f"{endpoint} requires a valid client certificate of its authority ({alert}); specify "
            "one with its key (cert=FILE, key=FILE; --cert FILE --key FILE)"
        )
    if "wrong version" in reason.lower().replace("_", " ") or "RECORD_LAYER" in reason:
        address = endpoint.removeprefix(SECURE)
        return TlsNotSpoken(f"{address} does not speak TLS; leave https:// out")
    return TlsFailed(
        f"TLS with {endpoint} failed ({reason}); if the certificate is not trusted, specify the "
        "file of the authority that signed it (ca=FILE, --ca FILE)"
    )


def standard_tls_failure(endpoint: str, cause: BaseException | None) -> TlsFailed | None:
    """Return the error for an exception of the module ``ssl``, unless the connection was closed."""
    reason = getattr(cause, "verify_message", None) or getattr(cause, "reason", None)
    is_tls = type(cause).__module__ == "ssl" and reason and "EOF" not in reason
    return tls_failed(endpoint, str(reason)) if is_tls else None


def refused_certificate(endpoint: str, cause: BaseException | None) -> TlsFailed | None:
    """Return the error if a request has failed because the node refused the client's certificate.

    In TLS 1.3, the client learns this only when it reads.  The node has not seen the request.
    """
    found = standard_tls_failure(endpoint, cause)
    return found if isinstance(found, CertificateRefused) else None


def error_from(status: int, answer: Any) -> UringError:
    """Return the exception for an answer of 400 or more.

    ``answer`` is the problem details object of the node (RFC 9457), which REST has as its body and
    the WebSocket as ``error``; anything else comes from another program, such as a proxy.
    """
    problem = answer if isinstance(answer, Mapping) else {}
    code, detail, wait = (problem.get(name) for name in ("code", "detail", "retry_after"))
    detail = detail or problem.get("message")  # in etcd's API
    if not isinstance(detail, str):
        excerpt = " ".join(answer.split())[:200] if isinstance(answer, str) else ""
        detail = f"status {status}" + (f": {excerpt}" if excerpt else "")
    # A client error had no effect, even if this program does not know its code.
    unknown = BadRequest if 400 <= status < 500 else ProtocolError
    error = (error_class(code, status) or unknown)(detail, wait if isinstance(wait, int) else None)
    if isinstance(code, str):
        error.code = code
    return error


@contextmanager
def parsing(answer: object, expected: str) -> Iterator[None]:
    """Raise ProtocolError if ``answer``, which the block reads, is not what was expected."""
    try:
        yield
    except (AttributeError, KeyError, TypeError, ValueError) as error:
        raise ProtocolError(f"the answer is not {expected}: {answer!r:.200}") from error


def field(found: Any, name: str) -> Any:
    """Return a field of a JSON object; raises ProtocolError if it is missing."""
    with parsing(found, f"an object with {name!r}"):
        return found[name]
