"""Reads the headers and the cookies of a request."""

from __future__ import annotations

import re

from uring.integrations.asgi.interface import Scope

NAME = re.compile(r"[!#$%&'*+.^_`|~0-9A-Za-z-]+")
"""The valid names of headers and of cookies."""


def header_values(scope: Scope, name: bytes) -> list[bytes]:
    """Return each value of the header ``name``, which must be in lowercase."""
    return [value for each, value in scope["headers"] if each == name]


def cookie_values(scope: Scope, name: bytes) -> list[bytes]:
    """Return each value of the cookie ``name``, as it was sent.

    Unlike ``http.cookies``, this keeps duplicates, and does not stop at a malformed cookie.
    """
    values = []
    for header in header_values(scope, b"cookie"):
        for cookie in header.split(b";"):
            each, equals, value = cookie.partition(b"=")
            if equals and each.strip() == name:
                values.append(value.strip())
    return values
