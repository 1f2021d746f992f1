"""Describes and logs the application's exceptions, which can contain a hostile or secret key."""

import traceback

from uring.client.routers.secret_keys import SecretKey, redact, reveal
from uring.client.workers.error_text import describe_error
from uring.utils.inputs.escaping import one_line
from uring.utils.runtime.base import Runtime


def describe_failure(error: BaseException | None, key: str) -> str | None:
    """Describe an error.  For a secret key, give only its type, as the text could leak the key."""
    text = describe_error(error)
    return type(error).__name__ if text and isinstance(key, SecretKey) else text


def log_failure(runtime: Runtime, text: str, error: BaseException, key: str) -> None:
    """Log ``error`` with its traceback.  ``text`` is a format string with the field ``{key}``."""
    parts = traceback.format_exception(error)
    # Another key could forge a line of the log, or control the terminal that shows it.
    if reveal(key).isprintable() and all(redact(part, key) == part for part in parts):
        runtime.log_error(text, error, key=str(key))
        return
    details = "".join(
        part
        if part.startswith(("  File ", "\n"))
        else one_line(redact(part, key).removesuffix("\n")) + "\n"
        for part in parts
    )
    runtime.log.error(text + "\n{details}", key=str(key), details=details.rstrip())
