"""Looks through the blocking client's wrappers, without importing that client."""

from typing import Any


def core_of(given: Any) -> Any:
    """Return the asynchronous object behind a blocking wrapper, or else ``given`` itself."""
    return getattr(given, "_core", given)
