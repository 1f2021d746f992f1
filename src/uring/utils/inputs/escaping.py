"""Escapes users' text, so that a terminal shows it instead of obeying it."""

from __future__ import annotations

import re

_CONTROL = re.compile("[\x00-\x08\x0b-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069\ud800-\udfff]")
"""They move the cursor, begin a command, reverse the direction of text, or are not Unicode."""


def one_line(text: str) -> str:
    """Return ``text`` with all characters escaped that are invisible, including line breaks."""
    if text.isprintable():
        return text
    return "".join(each if each.isprintable() else repr(each)[1:-1] for each in text)


def printable(text: str) -> str:
    """Return ``text`` with control characters escaped, apart from line feeds and tabs."""
    return _CONTROL.sub(lambda found: ascii(found[0])[1:-1], text)


def printable_json(text: str) -> str:
    """Return the same JSON with escapes for the control characters that JSON allows in strings."""
    return _CONTROL.sub(lambda found: f"\\u{ord(found[0]):04x}", text)
