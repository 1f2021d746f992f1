"""Constants and functions that several recipes share."""

from __future__ import annotations

import os
import socket

from uring.errors import BadRequest, Forbidden, Unauthorized, UringError

RETRY_SECONDS = 0.25
"""The pause after a transient error."""


def process_name() -> str:
    """Return the host and the ID of this process, which tell people who holds something."""
    return f"{socket.gethostname()} {os.getpid()}"


def is_transient(error: UringError) -> bool:
    """Tell whether a request may succeed later, without a change of the program or its token."""
    return not isinstance(error, BadRequest | Forbidden | Unauthorized)
