"""The nodes that may get a token which was stored together with the endpoints of its cluster."""

from __future__ import annotations

from typing import NamedTuple

from uring.inputs.files import InputError, read_pem
from uring.runtime.endpoints import SECURE


class TokenScope(NamedTuple):
    endpoints: tuple[str, ...]
    ca: str | None
    """The file with the authorities of the cluster."""

    def includes(self, endpoint: str, trusted: str | None) -> bool:
        """Tell whether a client that trusts the authorities in ``trusted`` may send the token.

        A client sends nothing before it has verified the certificate.  So any endpoint with TLS
        is included as long as the client trusts only the authorities of the cluster.
        """
        if endpoint.lower() in map(str.lower, self.endpoints):
            return True
        if not (endpoint.startswith(SECURE) and self.ca and trusted):
            return False
        try:
            return read_pem(trusted) == read_pem(self.ca)
        except InputError:
            return False
