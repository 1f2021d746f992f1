"""Encodes requests and decodes responses as JSON.

Users' arguments are encoded by the standard library, because msgspec would silently convert dates,
bytes and NaN.
"""

import json
from collections.abc import Callable
from typing import Any, NoReturn

import msgspec

from uring.client.errors import InvalidType

type Encode = Callable[[Any], bytes]


def _refuse(value: object) -> NoReturn:
    raise TypeError(f"it has {type(value).__name__} where text is expected")


_encode = json.JSONEncoder(
    ensure_ascii=False, allow_nan=False, separators=(",", ":"), default=_refuse
).encode


def encode(body: Any) -> bytes:
    try:
        return _encode(body).encode()
    except UnicodeEncodeError:
        raise InvalidType("an argument cannot be sent, because it is not UTF-8") from None
    except (TypeError, ValueError, RecursionError) as error:
        raise InvalidType(f"an argument cannot be sent: {error}") from None


def encode_trusted(body: Any) -> bytes:
    """A much faster :func:`encode` for trusted data.  It does not reject dates, bytes or NaN."""
    try:
        return msgspec.json.encode(body)
    except UnicodeEncodeError:
        return encode(body)  # raises a clearer error


def decode(text: bytes) -> Any:
    try:
        return msgspec.json.decode(text)
    except RecursionError:
        raise ValueError("the JSON is nested too deeply") from None


def json_or_text(body: bytes) -> Any:
    """Decode ``body`` as JSON if possible, and otherwise as text.  Return None if it is empty."""
    try:
        return decode(body) if body else None
    except ValueError:
        return body.decode("utf-8", "replace")
