"""Reads the headers and the cookies of a request."""

import re

from uring.integrations.asgi.interface import Scope

NAME = re.compile(r"[!#$%&'*+.^_`|~0-9A-Za-z-]+")
"""The valid names of headers and of cookies."""


def header_values(scope: Scope, name: bytes) -> list[bytes]:
    """Return each value of the header ``name``, which must be in lowercase.

    ASGI only recommends that a server passes the names in lowercase.
    """
    return [value for each, value in scope["headers"] if each.lower() == name]


def cookie_values(scope: Scope, name: str) -> list[str]:
    """Return each value of the cookie ``name``, as it was sent.

    Unlike ``http.cookies``, this keeps duplicates, and does not stop at a malformed cookie.
    """
    values = []
    for header in header_values(scope, b"cookie"):
        # Frameworks decode first, and so also strip spaces that are not ASCII.
        for cookie in header.decode("latin-1").split(";"):
            each, equals, value = cookie.partition("=")
            if equals and each.strip() == name:
                values.append(value.strip())
    return values
