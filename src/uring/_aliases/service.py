"""The name of :mod:`uring.server.process` in the first release."""

import warnings

from uring.server.process import Options, makeService

__all__ = ["Options", "makeService"]

warnings.warn(
    "uring.service is deprecated; use uring.server.embedded or uring.server.process",
    DeprecationWarning,
    stacklevel=2,
)
