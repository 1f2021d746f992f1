"""Builds a client's TLS context from its files: the trusted CAs and its own certificate.

This module must use only the standard library, because a helper subprocess of the client (the
witness) imports it.
"""

import os
import socket
import ssl
from contextlib import suppress
from functools import partial

from uring.utils.inputs.certificate_renewal import Renewable
from uring.utils.inputs.files import InputError, expand, pem_file, read_pem

_INVALID_PURPOSE = 26
_HOST_MISMATCHES = (62, 64)
"""OpenSSL's verification errors for a wrong host name, and for a wrong IP address."""


def authorities(file: str | None, certificate: tuple[str, str] | None = None) -> ssl.SSLContext:
    """Return a context that trusts the CAs in ``file``, or the system's CAs if it is None.

    ``certificate`` is the paths of the client's own certificate and key.  Raises ValueError if a
    file cannot be used.
    """
    context = ssl.create_default_context() if file is None else _trusting(file)
    # Turn off strict verification, which Python enables by default.  It rejects certificates
    # without key identifiers, but many private CAs issue such certificates, and the Twisted client
    # accepts them.
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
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
    """Load the client's certificate chain and private key into ``context``."""

    def refuse_password() -> bytes:  # otherwise OpenSSL would prompt for a password
        raise InputError(key, "the key is encrypted; decrypt it with `openssl pkey`")

    with pem_file(certificate) as certificate_path, pem_file(key) as key_path:
        try:
            context.load_cert_chain(certificate_path, key_path, refuse_password)
        except ssl.SSLError as error:
            # Find out which file is invalid.  This call raises if it is the certificate.
            _trusting(certificate)
            if b"PRIVATE KEY" not in read_pem(key):
                cause = "contains no PEM private key; name its file (key=, --key)"
            else:
                cause = f"cannot be used as the key of {certificate} ({error.reason or 'damaged'})"
            raise InputError(key, cause) from None


def own_certificate(certificate: str | None, key: str | None) -> tuple[str, str] | None:
    """Validate a client certificate and key, which may share a file, and return their paths.

    Raises ValueError if they cannot be used.
    """
    if certificate is None:
        if key is not None:
            raise ValueError("a key needs its certificate (cert=FILE, --cert FILE, URING_CERT)")
        return None
    key = key or certificate
    _present(ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), certificate, key)
    # Use absolute paths, because later connections reread the files, possibly after a chdir.
    return os.path.abspath(expand(certificate)), os.path.abspath(expand(key))


def renewable_context(
    file: str | None, certificate: tuple[str, str] | None
) -> Renewable[ssl.SSLContext]:
    """Like :func:`authorities`, but reload the context when the files change."""
    return Renewable(partial(authorities, file, certificate), file, *certificate or ())


def server_context(certificate: str, key: str) -> Renewable[ssl.SSLContext]:
    """Return a server's context, which is reloaded when its files change."""

    def load() -> ssl.SSLContext:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        _present(context, certificate, key)
        return context

    return Renewable(load, certificate, key)


def server_certificate_problem(certificate: str, key: str, host: str) -> str | None:
    """Return why clients that trust a certificate would still reject it for ``host``, or None.

    A handshake in memory applies the same rules as a real connection.  An expired certificate is
    not reported, because it can be renewed while the server runs.
    """
    to_server = ssl.MemoryBIO()
    to_client = ssl.MemoryBIO()
    name = host.removesuffix(".")
    client = authorities(certificate).wrap_bio(to_client, to_server, server_hostname=name)
    server = server_context(certificate, key).current().wrap_bio(to_server, to_client, True)
    try:
        for side in (client, server, client, server, client):
            with suppress(ssl.SSLWantReadError):
                side.do_handshake()
    except ssl.SSLCertVerificationError as error:
        if error.verify_code == _INVALID_PURPOSE:
            return "is a client certificate, which a server cannot use"
        if error.verify_code in _HOST_MISMATCHES:
            return f"is not valid for the advertised host {host}"
    return None


def names_at(
    address: tuple[str, int], file: str | None, certificate: tuple[str, str] | None, timeout: float
) -> list[str]:
    """Return the names in a server's certificate, or [] if it is untrusted or unreachable.

    This is for the error message about a host name mismatch.  The ``ssl`` module does not expose a
    certificate that it has rejected, so connect again without the host name check.  Nothing but the
    handshake is sent.
    """
    try:
        context = authorities(file, certificate)
        context.check_hostname = False
        with (
            socket.create_connection(address, timeout) as plain,
            context.wrap_socket(plain, server_hostname=address[0].removesuffix(".")) as secure,
        ):
            names = (secure.getpeercert() or {}).get("subjectAltName", ())
    except OSError, ValueError:
        return []
    return [str(name[1]) for name in names if name[0] in ("DNS", "IP Address")]
