"""Escapes control characters in user-supplied text, so that it is safe to print to a terminal."""

import re

_CONTROL = re.compile("[\x00-\x08\x0b-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069\ud800-\udfff]")
"""Matches terminal control characters, text direction overrides and lone surrogates."""


def one_line(text: str) -> str:
    """Escape all non-printable characters in ``text``, including line breaks."""
    if text.isprintable():
        return text
    return "".join(each if each.isprintable() else repr(each)[1:-1] for each in text)


def printable(text: str) -> str:
    """Escape the control characters in ``text``, except for line feeds and tabs."""
    return _CONTROL.sub(lambda found: ascii(found[0])[1:-1], text)


def printable_json(text: str) -> str:
    """Escape the control characters left in the JSON ``text``.  It decodes to the same data."""
    return _CONTROL.sub(lambda found: f"\\u{ord(found[0]):04x}", text)
