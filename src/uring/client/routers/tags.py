"""The tags by which a client names the process that has its session.

A session's *key* is a tag, a dot, and any text that tells the sessions of a process apart.
"""

import re

from uring.core.recipes.routers import TAG_PATTERN
from uring.utils.runtime.base import Runtime

_match_tag = re.compile(rf"({TAG_PATTERN})\.").match


def create_tag(runtime: Runtime) -> str:
    return runtime.random_bytes(8).hex()


def session_key(tag: str, rest: str = "") -> str:
    return f"{tag}.{rest}"


def tag_of(key: str) -> str:
    """Return the tag of a session's key, or "" if it has none."""
    found = _match_tag(key)
    return "" if found is None else found[1]


def number_of(tag: str) -> int:
    """Return a tag as a number, to identify a process in fields that otherwise hold a lease."""
    return int(tag, 16)
