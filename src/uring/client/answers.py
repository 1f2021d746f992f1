"""Deprecated: import these names from :mod:`uring.client` and :mod:`uring.client.errors`."""

import warnings

from uring.client.errors import ProtocolError
from uring.client.results import Reply, RingNode, Swap

__all__ = ["ProtocolError", "Reply", "RingNode", "Swap"]

warnings.warn(
    "uring.client.answers is deprecated; import from uring.client and uring.client.errors",
    DeprecationWarning,
    stacklevel=2,
)
