"""Deprecated: the type of the ``trust`` argument in the old ``RingMember`` signature."""

from __future__ import annotations

from attrs import define

from uring.utils.runtime.tls_contexts import authorities


@define
class TlsTrust:
    """The files that a client uses for TLS.  Raises ValueError if any of them is unusable."""

    file: str | None = None
    """The path of the CA file, or None to use the operating system's trust store."""
    certificate: tuple[str, str] | None = None

    def __attrs_post_init__(self) -> None:
        if self.file is not None or self.certificate is not None:
            authorities(self.file, self.certificate)


Trust = TlsTrust
