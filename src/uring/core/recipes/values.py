"""Converts keys and values to and from their JSON representation."""

from base64 import b64decode, b64encode
from typing import Any, TypeVar

from uring.core.recipes.errors import InvalidType

Value = str | bytes
"""A stored value: a string, or bytes if the value is not valid UTF-8."""

Decoded = TypeVar("Decoded", default=Any)
"""The return type of the ``decode`` function passed to ``client.settings()``."""
Data = TypeVar("Data", default=Any)
"""The ``data_type`` passed to ``client.timers()`` or ``client.assignments()``."""


def check_value(value: Any) -> Any:
    if not isinstance(value, str | bytes | bytearray | memoryview):
        raise InvalidType(
            f"a value must be str or bytes, not {type(value).__name__}; convert it, for example "
            "with str() or json.dumps()"
        )
    return value


def to_json(value: Value) -> Any:
    """Return the JSON form of a value: the string itself, or ``{"base64": ...}`` for bytes."""
    if isinstance(value, str):
        return value
    return {"base64": b64encode(check_value(value)).decode()}


def from_json(found: Any) -> Value:
    return b64decode(found["base64"]) if isinstance(found, dict) else str(found)


def value_bytes(value: Value) -> bytes:
    return value.encode() if isinstance(value, str) else bytes(value)


def key_bytes(key: str) -> bytes:
    """Encode a key as bytes, restoring any invalid UTF-8 from its surrogate escapes."""
    return key.encode(errors="surrogateescape")


def key_to_json(key: str) -> Any:
    """Return the JSON form of a key.  An invalid key is passed through, to be rejected later."""
    if isinstance(key, str) and not key.isascii():
        try:
            key_bytes(key).decode()
        except UnicodeDecodeError:
            return to_json(key_bytes(key))
        except UnicodeEncodeError:
            pass
    return key


def key_from_json(found: Any) -> str:
    if type(found) is str:
        return found
    key = from_json(found)
    return key if isinstance(key, str) else key.decode(errors="surrogateescape")
