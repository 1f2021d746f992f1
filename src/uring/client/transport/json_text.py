"""The JSON of requests and answers.

This module uses the standard library, because importing msgspec would take longer than all other
imports of a first call.
"""

from __future__ import annotations

import json
from typing import Any, NoReturn

from uring.client.errors import InvalidType


def _refuse(value: object) -> NoReturn:
    raise TypeError(f"it has {type(value).__name__} where text is expected")


_encode = json.JSONEncoder(
    ensure_ascii=False, allow_nan=False, separators=(",", ":"), default=_refuse
).encode
_decode = json.JSONDecoder().decode


def encode(body: Any) -> bytes:
    """Return JSON.  Raises InvalidType."""
    try:
        return _encode(body).encode()
    except UnicodeEncodeError:
        raise InvalidType("an argument cannot be sent, because it is not UTF-8") from None
    except (TypeError, ValueError, RecursionError) as error:
        raise InvalidType(f"an argument cannot be sent: {error}") from None


def decode(text: bytes) -> Any:
    """Return the value of JSON.  Raises ValueError."""
    try:
        return _decode(text.decode())
    except RecursionError:
        raise ValueError("the JSON is nested too deeply") from None


def json_or_text(body: bytes) -> Any:
    """Return the JSON of a body; its text if it is not JSON, and None if it is empty."""
    try:
        return decode(body) if body else None
    except ValueError:
        return body.decode("utf-8", "replace")
