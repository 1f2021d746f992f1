"""The files of a client for TLS: the authorities that it trusts, and its own certificate.

The witness program imports this module, so it uses only the standard library.
"""

from __future__ import annotations

import os
import socket
import ssl
from functools import partial

from uring.utils.inputs.certificate_renewal import Renewable
from uring.utils.inputs.files import InputError, expand, pem_file, read_pem


def authorities(file: str | None, certificate: tuple[str, str] | None = None) -> ssl.SSLContext:
    """Return a context that trusts the authorities in ``file``, or those of the system.

    ``certificate`` has the files of the client's own certificate and its key.  Raises ValueError if
    a file cannot be used.
    """
    context = ssl.create_default_context() if file is None else _trusting(file)
    # Set by default since Python 3.13.  It refuses certificates without key identifiers, which
    # many private authorities issue, and which the client for Twisted accepts.
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    # Also a default since then: an intermediate authority can be trusted without its root.
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    if certificate is not None:
        _present(context, *certificate)
    return context


def _trusting(file: str) -> ssl.SSLContext:
    with pem_file(file) as path:
        try:
            return ssl.create_default_context(cafile=path)
        except ssl.SSLError:
            raise InputError(file, "contains no valid PEM certificate") from None


def _present(context: ssl.SSLContext, certificate: str, key: str) -> None:
    """Let ``context`` present all certificates in the file: the client's, and those above it."""

    def refuse_password() -> bytes:  # otherwise OpenSSL would prompt for one
        raise InputError(key, "the key is encrypted; decrypt it with `openssl pkey`")

    with pem_file(certificate) as certificate_path, pem_file(key) as key_path:
        try:
            context.load_cert_chain(certificate_path, key_path, refuse_password)
        except ssl.SSLError as error:
            _trusting(certificate)  # raises if the problem is in this file
            if b"PRIVATE KEY" not in read_pem(key):
                cause = "contains no PEM private key; name its file (key=, --key)"
            else:
                cause = f"cannot be used as the key of {certificate} ({error.reason or 'damaged'})"
            raise InputError(key, cause) from None


def own_certificate(certificate: str | None, key: str | None) -> tuple[str, str] | None:
    """Return the absolute paths of a certificate and its key, which may be in the same file.

    Raises ValueError if they cannot be used.
    """
    if certificate is None:
        if key is not None:
            raise ValueError("a key needs its certificate (cert=FILE, --cert FILE, URING_CERT)")
        return None
    key = key or certificate
    _present(ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), certificate, key)
    # The files are read again for connections, perhaps after a chdir.
    return os.path.abspath(expand(certificate)), os.path.abspath(expand(key))


def renewable_context(
    file: str | None, certificate: tuple[str, str] | None
) -> Renewable[ssl.SSLContext]:
    """Return :func:`authorities` for a program that outlives its certificates."""
    return Renewable(partial(authorities, file, certificate), file, *certificate or ())


def names_at(
    address: tuple[str, int], file: str | None, certificate: tuple[str, str] | None, timeout: float
) -> list[str]:
    """Return the names in the trusted certificate of a server, or none if that fails.

    This is for the message about a wrong name: the module ``ssl`` does not show a certificate that
    it has refused.  Nothing but the handshake is sent.
    """
    try:
        context = authorities(file, certificate)
        context.check_hostname = False
        with (
            socket.create_connection(address, timeout) as plain,
            context.wrap_socket(plain, server_hostname=address[0].removesuffix(".")) as secure,
        ):
            names = (secure.getpeercert() or {}).get("subjectAltName", ())
    except (OSError, ValueError):
        return []
    return [str(name[1]) for name in names if name[0] in ("DNS", "IP Address")]
