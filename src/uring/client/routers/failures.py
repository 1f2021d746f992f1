"""Logs the application's exceptions, whose messages can contain a stranger's key."""

from __future__ import annotations

import traceback

from uring.utils.inputs.escaping import one_line
from uring.utils.runtime.base import Runtime


def log_failure(runtime: Runtime, text: str, error: BaseException, key: str) -> None:
    """Log ``error`` with its traceback.  ``text`` has a field for the key."""
    if key.isprintable():
        runtime.log_error(text, error, key=key)
        return
    # The key could forge a line of the log, or control the terminal that shows it.
    parts = [
        part if part.startswith(("  File ", "\n")) else one_line(part.removesuffix("\n")) + "\n"
        for part in traceback.format_exception(error)
    ]
    runtime.log.error(text + "\n{details}", key=key, details="".join(parts).rstrip())
