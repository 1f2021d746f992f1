"""Represents clients' keys and values in JSON: as text, or as base64 if they are not UTF-8."""

from typing import Any

import msgspec

from uring.core.keyspace.limits import KEY_BYTES_MAX
from uring.core.keyspace.records import CLIENT, LEASED, KeyValue, unpack
from uring.errors import BadRequest

dumps = msgspec.json.Encoder().encode
"""Encodes a value as JSON.  Pass clients' keys and values through :func:`text_or_base64` first."""


def text_or_base64(value: bytes) -> str | dict[str, bytes]:
    """Return ``value`` as a string if it is valid UTF-8, otherwise as ``{"base64": ...}``."""
    try:
        return value.decode()
    except UnicodeDecodeError:
        return {"base64": value}  # Leave the base64 encoding to dumps(), which saves a copy.


def key_name(key: str | bytes) -> bytes:
    """Return the internal name for a client's key.  Raises BadRequest for an invalid length."""
    name = CLIENT + (key.encode() if isinstance(key, str) else key)
    if not 1 < len(name) <= KEY_BYTES_MAX + 1:
        raise BadRequest(f"a key must have 1 to {KEY_BYTES_MAX} bytes")
    return name


def key_to_json(item: KeyValue | None) -> dict[str, Any] | None:
    """Return a key as a JSON object, with its value, revisions and lease."""
    if item is None:
        return None
    created, revision, version, value = unpack(item.record)
    found: dict[str, Any] = {
        "key": text_or_base64(item.name[1:]),
        "value": text_or_base64(value),
        "created": created,
        "revision": revision,
        "version": version,
    }
    if item.record[0] & LEASED:
        found["lease"] = item.lease
    return found
