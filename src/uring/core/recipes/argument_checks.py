"""Validates the arguments of a call before anything is sent, stored or acquired."""

import json
from datetime import timedelta
from typing import Any

from uring.core.recipes.errors import InvalidType, InvalidValue

TTL_SECONDS = 10.0
"""The default lease TTL, which is how long a lock stays held after its holder dies."""
TTL_SECONDS_MIN = 1
TTL_SECONDS_MAX = 30 * 24 * 3600
CONCURRENCY = 8
"""The default number of jobs that a timer worker runs at a time."""
KEY_BYTES_MAX = 4096
DATA_BYTES_MAX = 64 << 10
_ENCODER = json.JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(",", ":"))
_NEGATIONS = frozenset({"0", "f", "false", "n", "no", "none", "off"})


def check_text(name: str, value: Any) -> str:
    if not isinstance(value, str):
        raise InvalidType(f"{name} must be a string, not {type(value).__name__}")
    return value


def check_length(what: str, name: str, added: int) -> str:
    """Return ``name``, or raise InvalidValue if it is too long to be part of a key.

    ``added`` is the number of bytes that the rest of the key takes up.
    """
    size = len(name.encode(errors="replace"))
    most = KEY_BYTES_MAX - added
    if size > most:
        raise InvalidValue(f"{what} can have at most {most} bytes, not {size}: {name[:40]!r}...")
    return name


def check_name(what: str, name: str, most: int) -> str:
    if not check_text(what, name):
        raise InvalidValue(f"{what} must not be empty")
    if name.encode(errors="replace").decode() != name:
        raise InvalidValue(f"{what} must be valid Unicode, not {name!r}")
    return check_length(what, name, KEY_BYTES_MAX - most)


def encode_data(data: Any) -> bytes:
    """Encode a timer's or item's data as strict JSON, and enforce the size limit.

    msgspec is not used, because it would silently convert dates, sets and NaN to other types.
    """
    try:
        encoded = _ENCODER.encode(data).encode()
    except TypeError, ValueError, RecursionError:
        raise InvalidType(
            "data must be JSON: dictionaries, lists, strings, finite numbers, True, False and "
            f"None; {data!r:.100} is not"
        ) from None
    if len(encoded) > DATA_BYTES_MAX:
        raise InvalidValue(
            f"data can have at most {DATA_BYTES_MAX >> 10} KiB as JSON, not {len(encoded)} bytes; "
            "store it elsewhere, and pass only its ID"
        )
    return encoded


def check_flag(name: str, value: Any) -> bool:
    """Return ``bool(value)``, but reject strings such as "false", which would count as True."""
    if isinstance(value, str) and value.strip().lower() in _NEGATIONS:
        raise InvalidType(f"{name} must be True or False, not {value!r}")
    return bool(value)


def check_seconds(name: str, value: Any, least: float = 0.0, most: float = float("inf")) -> float:
    """Validate a number of seconds or a timedelta, and return it in seconds."""
    if isinstance(value, timedelta):
        value = value.total_seconds()
    if isinstance(value, bool) or not isinstance(value, int | float):
        raise InvalidType(f"{name} must be a number of seconds or a timedelta, not {value!r}")
    if not least <= value <= most:
        allowed = f"at least {least:g}" if most == float("inf") else f"from {least:g} to {most:.0f}"
        raise InvalidValue(f"{name} must be {allowed} seconds, not {value!r}")
    return value


def check_timeout(name: str, value: Any) -> float | None:
    """Validate a timeout, and return it in seconds, or None if it is unlimited."""
    if value is None:
        return None
    seconds = check_seconds(name, value)
    return None if seconds == float("inf") else seconds


def check_ttl(ttl: Any) -> float:
    return check_seconds("ttl", ttl, TTL_SECONDS_MIN, TTL_SECONDS_MAX)


def check_number(name: str, value: Any, least: int = 0, most: int = 2**63 - 1) -> int:
    if isinstance(value, bool) or not isinstance(value, int):
        raise InvalidType(f"{name} must be an integer, not {value!r}")
    if not least <= value <= most:
        raise InvalidValue(f"{name} must be from {least} to {most}, not {value}")
    return value
