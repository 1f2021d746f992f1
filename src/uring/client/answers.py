"""Deprecated: these names are in :mod:`uring.client` and :mod:`uring.client.errors`."""

import warnings

from uring.client.errors import ProtocolError
from uring.client.keyspace import Swap
from uring.client.replies import Reply, RingNode

__all__ = ["ProtocolError", "Reply", "RingNode", "Swap"]

warnings.warn(
    "uring.client.answers is deprecated; import from uring.client and uring.client.errors",
    DeprecationWarning,
    stacklevel=2,
)
