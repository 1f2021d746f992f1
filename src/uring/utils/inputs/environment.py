"""Reads environment variables, stripping characters that got into them by accident.

``docker run --env-file`` keeps quotes, a Windows file leaves a carriage return, and a YAML block
leaves a newline.  None of these is meant to be part of the value.
"""

import os

from uring.utils.inputs.files import BYTE_ORDER_MARK, holds_data

_QUOTES = ('""', "''", "\u201c\u201d", "\u2018\u2019")


def unquote(text: str) -> str:
    """Strip a byte order mark, surrounding whitespace and surrounding quotes from ``text``."""
    text = text.lstrip(BYTE_ORDER_MARK).strip()
    if len(text) > 1 and text[0] + text[-1] in _QUOTES and text[0] not in text[1:-1]:
        return text[1:-1].strip()
    return text


def clean(value: str) -> str:
    """Strip quotes and whitespace from a variable's value, unless it is the path of existing data.

    Releases up to 0.4 didn't strip quotes, so they may have created a data directory with quotes in
    its name.  Unquoting that path would make the node ignore its data and start empty.
    """
    plain = unquote(value)
    return value if plain != value and holds_data(os.path.expanduser(value)) else plain


def getenv(name: str) -> str | None:
    """Return the cleaned value of a variable, or None if it is unset or empty."""
    return clean(os.environ.get(name, "")) or None
