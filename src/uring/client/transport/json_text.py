"""Encodes requests and decodes responses as JSON.

This module uses the standard library, because importing msgspec takes longer than all the other
imports that a first call needs.  If the program has already imported msgspec, as all workers have,
responses are decoded with msgspec instead.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Callable
from typing import Any, NoReturn, TypeAlias

from uring.client.errors import InvalidType

Encode: TypeAlias = Callable[[Any], bytes]


def _refuse(value: object) -> NoReturn:
    raise TypeError(f"it has {type(value).__name__} where text is expected")


_encode = json.JSONEncoder(
    ensure_ascii=False, allow_nan=False, separators=(",", ":"), default=_refuse
).encode
_decode = json.JSONDecoder().decode


def encode(body: Any) -> bytes:
    try:
        return _encode(body).encode()
    except UnicodeEncodeError:
        raise InvalidType("an argument cannot be sent, because it is not UTF-8") from None
    except (TypeError, ValueError, RecursionError) as error:
        raise InvalidType(f"an argument cannot be sent: {error}") from None


def encode_trusted(body: Any) -> bytes:
    """A much faster :func:`encode` for trusted data.  It does not reject dates, bytes or NaN."""
    import msgspec

    try:
        return msgspec.json.encode(body)
    except UnicodeEncodeError:
        return encode(body)  # raises a clearer error


def decode(text: bytes) -> Any:
    if fast_decode := getattr(sys.modules.get("msgspec.json"), "decode", None):
        try:
            return fast_decode(text)
        except Exception:  # fall back to the standard library, which is more lenient
            pass
    try:
        return _decode(text.decode())
    except RecursionError:
        raise ValueError("the JSON is nested too deeply") from None


def json_or_text(body: bytes) -> Any:
    """Decode ``body`` as JSON if possible, and otherwise as text.  Return None if it is empty."""
    try:
        return decode(body) if body else None
    except ValueError:
        return body.decode("utf-8", "replace")
