"""Errors for connections that cannot be opened.  Programs import them from the client package."""

from collections.abc import Iterable, Sequence

from uring.errors import Unavailable, UringError
from uring.utils.runtime.endpoints import SECURE


class Unreachable(Unavailable):
    """None of the endpoints is reachable; nothing was sent."""

    code = "unreachable"


class TlsFailed(Unreachable):
    """The TLS handshake failed, for example because the certificate is not trusted."""

    code = "tls_failed"


class TlsNotSpoken(TlsFailed):
    """The client tried TLS, but the node does not use it."""

    code = "tls_not_spoken"


class CertificateExpired(TlsFailed):
    """The node's certificate has expired."""

    code = "certificate_expired"


class CertificateNotValidYet(TlsFailed):
    """The node's certificate is not valid yet, so a clock is probably wrong."""

    code = "certificate_not_valid_yet"


class WrongCertificate(TlsFailed):
    """The node's certificate does not match the endpoint's host name."""

    code = "wrong_certificate"


class CertificateRefused(TlsFailed):
    """The node requires a client certificate, but the certificate is missing or was rejected."""

    code = "certificate_refused"


class OwnCertificateExpired(CertificateRefused):
    """The node rejected the client's certificate because it has expired."""

    code = "own_certificate_expired"


NO_SERVICE = "no local node can be reached"
"""Starts the error about a stopped ``uring up``, to which the general advice does not apply."""
_NO_MEMBER = "no etcd member can be reached"
_REASONS = {
    "ConnectionRefusedError": "connection refused",
    "DNSLookupError": "unknown host name",
    "gaierror": "unknown host name",
    "TCPTimedOutError": "no answer",
    "TimeoutError": "no answer",
}
"""Readable reasons by exception class name, covering both Twisted and the standard library."""


def unreachable(endpoint: str, cause: BaseException) -> Unreachable:
    """Return the error for a connection that failed."""
    name = type(cause).__name__
    reason = _REASONS.get(name) or getattr(cause, "strerror", None) or str(cause) or name
    return Unreachable(f"{endpoint} ({reason})")


def most_informative(errors: Iterable[UringError]) -> UringError:
    """Return the most useful of several errors.

    An error from a server is preferred, then a TLS failure.  Among equals, the last error wins.
    """

    def rank(error: UringError) -> tuple[bool, bool]:
        return not isinstance(error, Unreachable), isinstance(error, TlsFailed)

    return max(reversed(list(errors)), key=rank)


def none_reachable(failures: Sequence[UringError]) -> Unreachable:
    """Return the error, with advice, for when none of the endpoints is reachable."""
    for failure in reversed(failures):
        if str(failure).startswith(NO_SERVICE) or is_about_etcd(failure):
            return Unreachable(str(failure))
    found = Unreachable(
        f"no node can be reached at {', '.join(map(str, failures))}; start the cluster, or specify "
        "its nodes: Client('HOST:PORT', ...) in Python, uring -e HOST:PORT,... in a shell; on one "
        'machine, "uring up -- COMMAND" runs your program with a node'
    )
    found.__cause__ = failures[-1].__cause__
    return found


def etcd_unreachable(reasons: str) -> Unreachable:
    """Return the error for when no member of the etcd cluster is reachable."""
    return Unreachable(f"{_NO_MEMBER}: {reasons}")


def is_about_etcd(error: Exception) -> bool:
    """Return whether ``error`` came from :func:`etcd_unreachable`.

    This checks the message, because an error decoded from a reply looks like any other Unreachable
    error apart from its text.
    """
    return isinstance(error, Unreachable) and str(error).startswith(_NO_MEMBER)


def refuses_certificate(reason: str) -> bool:
    """Return whether OpenSSL's ``reason`` is a server alert rejecting the client's certificate."""
    _, _, alert = reason.lower().replace("_", " ").partition("alert ")
    return "certificate" in alert or alert.startswith(("unknown ca", "decrypt error"))


def tls_failed(endpoint: str, reason: str, names: Sequence[str] = ()) -> TlsFailed:
    """Return the error for a failed TLS handshake, given OpenSSL's ``reason``.

    ``names`` are the host names in the node's certificate.
    """
    if "mismatch" in reason:
        shown = f": {', '.join(names)!r:.500}" if names else ""
        return WrongCertificate(f"the certificate of {endpoint} is for another name{shown}")
    if "certificate has expired" in reason:
        return CertificateExpired(f"the certificate of {endpoint} has expired; renew it")
    if "certificate is not yet valid" in reason:
        return CertificateNotValidYet(
            f"the certificate of {endpoint} is not valid yet; check the clocks"
        )
    if refuses_certificate(reason):
        alert = reason.lower().replace("_", " ").partition("alert ")[2]
        kind = OwnCertificateExpired if "expired" in alert else CertificateRefused
        return kind(
            f"{endpoint} requires a valid client certificate signed by its CA ({alert}); specify "
            "one with its key (cert=FILE, key=FILE; --cert FILE --key FILE)"
        )
    if "wrong version" in reason.lower().replace("_", " ") or "RECORD_LAYER" in reason:
        address = endpoint.removeprefix(SECURE)
        return TlsNotSpoken(
            f"{address} does not speak TLS, which a token, CA or certificate implies, also one "
            f"from the settings file; to send everything unencrypted, including any token, use "
            f"http://{address}"
        )
    return TlsFailed(
        f"TLS with {endpoint} failed ({reason}); if the certificate is not trusted, specify the "
        "file of the authority that signed it (ca=FILE, --ca FILE)"
    )


def standard_tls_failure(endpoint: str, cause: BaseException | None) -> TlsFailed | None:
    """Convert an ``ssl`` exception to TlsFailed.  Return None for EOF and for other exceptions."""
    reason = getattr(cause, "verify_message", None) or getattr(cause, "reason", None)
    is_tls = type(cause).__module__ == "ssl" and reason and "EOF" not in reason
    return tls_failed(endpoint, str(reason)) if is_tls else None


def refused_certificate(endpoint: str, cause: BaseException | None) -> TlsFailed | None:
    """Return a TlsFailed error if ``cause`` shows that the client's certificate was rejected.

    With TLS 1.3, the client only learns of the rejection when it reads the first response.  This
    looks like a lost response, although the node has never processed the request.
    """
    found = standard_tls_failure(endpoint, cause)
    return found if isinstance(found, CertificateRefused) else None
