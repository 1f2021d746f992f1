"""Builds the query for the clients' keys that have a prefix."""

from typing import Any

from uring.core.keyspace.commands import Range
from uring.core.keyspace.keys import after
from uring.core.keyspace.records import CLIENT


def prefix_range(prefix: str, **options: Any) -> Range:
    key = CLIENT + prefix.encode()
    return Range(key, after(key), **options)
