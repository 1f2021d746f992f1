"""Keys and values, and their form in JSON."""

from __future__ import annotations

from base64 import b64decode, b64encode
from typing import TYPE_CHECKING, Any, TypeVar

from uring.client.errors import InvalidType

Value = str | bytes
"""A text, or bytes that are not UTF-8."""

if TYPE_CHECKING:  # the TypeVar of Python 3.11 has no default
    import typing_extensions

    Decoded = typing_extensions.TypeVar("Decoded", default=Any)
else:
    Decoded = TypeVar("Decoded")
    """The result of the function that decodes settings."""


def check_value(value: Any) -> Any:
    """Return ``value``.  Raises InvalidType unless it is a text or bytes."""
    if not isinstance(value, str | bytes | bytearray | memoryview):
        raise InvalidType(
            f"a value must be str or bytes, not {type(value).__name__}; convert it, for example "
            "by str() or json.dumps()"
        )
    return value


def to_json(value: Value) -> Any:
    """Return a value as it is in JSON: a text, or {"base64": ...} for bytes."""
    if isinstance(value, str):
        return value
    return {"base64": b64encode(check_value(value)).decode()}


def from_json(found: Any) -> Value:
    """Return the value that :func:`to_json` was given."""
    return b64decode(found["base64"]) if isinstance(found, dict) else str(found)


def value_bytes(value: Value) -> bytes:
    """Return the bytes that are stored for ``value``."""
    return value.encode() if isinstance(value, str) else bytes(value)


def key_bytes(key: str) -> bytes:
    """Return the bytes of a key; :class:`uring.client.Item` describes those that are not UTF-8."""
    return key.encode(errors="surrogateescape")


def key_to_json(key: str) -> Any:
    """Return a key as it is in JSON.  An invalid one is left to the checks of the request."""
    if isinstance(key, str) and not key.isascii():
        try:
            key_bytes(key).decode()
        except UnicodeDecodeError:
            return to_json(key_bytes(key))
        except UnicodeEncodeError:
            pass
    return key


def key_from_json(found: Any) -> str:
    """Return the key that :func:`key_to_json` was given."""
    key = from_json(found)
    return key if isinstance(key, str) else key.decode(errors="surrogateescape")
