"""Deprecated: the argument ``trust`` of a ``RingMember`` that is created without a client."""

from __future__ import annotations

from attrs import define

from uring.runtime.tls_contexts import authorities


@define
class TlsTrust:
    """The files for TLS.  Raises ValueError if one of them cannot be used."""

    file: str | None = None
    """The trusted authorities; None for those of the operating system."""
    certificate: tuple[str, str] | None = None
    """The client's own certificate, with its chain, and its key."""

    def __attrs_post_init__(self) -> None:
        if self.file is not None or self.certificate is not None:
            authorities(self.file, self.certificate)


Trust = TlsTrust
