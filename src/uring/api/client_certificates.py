"""The certificate of a client, as the APIs use it."""

from __future__ import annotations

from typing import Any


def certificate_name(transport: Any) -> str | None:
    """Return the name in the verified certificate of a client, None without a certificate.

    See :class:`uring.peers.tls.ClientTls`.
    """
    get_handle = getattr(transport, "getHandle", None)
    return getattr(get_handle(), "client_name", None) if get_handle else None
