"""Reads environment variables as their author meant them.

``docker run --env-file`` keeps quotes, a file from Windows leaves a carriage return, and a YAML
block leaves a newline.  None of these is part of the value.
"""

from __future__ import annotations

import os

from uring.utils.inputs.files import BYTE_ORDER_MARK, holds_data

_QUOTES = ('""', "''", "\u201c\u201d", "\u2018\u2019")


def unquote(text: str) -> str:
    """Return ``text`` without a byte order mark, and without whitespace and quotes around it."""
    text = text.lstrip(BYTE_ORDER_MARK).strip()
    if len(text) > 1 and text[0] + text[-1] in _QUOTES and text[0] not in text[1:-1]:
        return text[1:-1].strip()
    return text


def clean(value: str) -> str:
    """Return the value of a variable unquoted, unless it is literally the path of existing data.

    Releases up to 0.4 created such directories, and a node must not start empty beside its data.
    """
    plain = unquote(value)
    return value if plain != value and holds_data(os.path.expanduser(value)) else plain


def getenv(name: str) -> str | None:
    """Return the cleaned value of a variable, or None if it is unset or empty."""
    return clean(os.environ.get(name, "")) or None
