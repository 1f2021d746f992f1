"""Formats times for people."""

from datetime import datetime
from typing import overload


@overload
def local_time(seconds: float) -> str: ...
@overload
def local_time(seconds: None) -> None: ...
def local_time(seconds: float | None) -> str | None:
    """Format a Unix timestamp as ISO 8601 in the local time zone."""
    if seconds is None:
        return None
    return datetime.fromtimestamp(seconds).astimezone().isoformat(timespec="seconds")
