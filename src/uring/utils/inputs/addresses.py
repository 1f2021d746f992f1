"""Helpers for parsing node addresses as users write them."""

from __future__ import annotations

import re

_URL = re.compile(r"(?is)https?://(.*?)/?")


def split_list(text: str) -> list[str]:
    """Split a comma-separated list, stripping whitespace and dropping empty items."""
    return [part for each in text.split(",") if (part := each.strip())]


def without_scheme(text: str) -> str:
    """Strip ``http://`` or ``https://`` and a trailing slash from a URL; leave other text as is.

    The scheme is irrelevant in a peer address, because each node's own options decide whether it
    uses TLS.
    """
    found = _URL.fullmatch(text.strip())
    return text if found is None else found[1]
