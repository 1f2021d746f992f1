"""The certificate authorities that a client trusts."""

from __future__ import annotations

import ssl


def authorities(file: str | None, certificate: tuple[str, str] | None = None) -> ssl.SSLContext:
    """Return a context that trusts the authorities in ``file``, or those of the system.

    ``certificate`` has the files of the client's own certificate and its key.  Raises ValueError if
    a file cannot be used.
    """
    try:
        context = ssl.create_default_context(cafile=file)
    except OSError as error:  # includes SSLError
        raise ValueError(f"{file}: {error.strerror}") from None
    # Set by default since Python 3.13.  It refuses certificates without key identifiers, which
    # many private authorities issue, and which the client for Twisted accepts.
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    if certificate is not None:
        try:
            context.load_cert_chain(*certificate)
        except OSError as error:
            raise ValueError(f"{' and '.join(certificate)}: {error.strerror}") from None
    return context
