"""The name of :mod:`uring.server.options` in the first release."""

import warnings

from uring.server.options import Options, Settings

__all__ = ["Options", "Settings"]

warnings.warn(
    "uring.options is deprecated; use uring.server.options", DeprecationWarning, stacklevel=2
)
