"""The forms in which people write the addresses of nodes."""

from __future__ import annotations

import re

_URL = re.compile(r"(?is)https?://(.*?)/?")


def split_list(text: str) -> list[str]:
    """Return the parts of a list with commas."""
    return [part for each in text.split(",") if (part := each.strip())]


def without_scheme(text: str) -> str:
    """Return ``HOST:PORT`` for ``http://HOST:PORT/`` or ``https://...``, and other texts unchanged.

    Between nodes the scheme means nothing, because their own options decide about TLS.
    """
    found = _URL.fullmatch(text.strip())
    return text if found is None else found[1]
