"""Parses and formats durations and sizes, such as 30s, 1h30m, 64MiB or a bare number."""

import math
import re
from collections.abc import Mapping


def _table(*rows: tuple[int, str]) -> dict[str, int]:
    return {name: amount for amount, names in rows for name in names.split()}


_MILLISECONDS = _table(
    (1, "ms msec millisecond milliseconds"),
    (1000, "s sec secs second seconds"),
    (60_000, "m min mins minute minutes"),
    (3_600_000, "h hr hrs hour hours"),
    (86_400_000, "d day days"),
    (604_800_000, "w week weeks"),
)
_BYTES = _table(
    (1, "b byte bytes"),
    *((1024**power, f"{each} {each}i {each}ib") for power, each in enumerate("kmgt", 1)),
    *((1000**power, f"{each}b") for power, each in enumerate("kmgt", 1)),
)
_TERM = r"([0-9][0-9_]*(?:\.[0-9]*)?|\.[0-9]+)\s*([A-Za-z]+)\s*"
"""The pattern for a number and its unit.

It is not precompiled, because most programs that import the client never use it.
"""
_CHARACTERS_MAX = 64


def parse_duration(given: object, unit: str = "s") -> float:
    """Parse a duration and return it in ``unit``, which is also the default for a bare number.

    ``given`` is a string or a number.  Raises ValueError if it is invalid.
    """
    # Reject "M", which means minutes in some programs and months in others.
    is_ambiguous = isinstance(given, str) and re.search(r"(?<![A-Za-z])M(?![A-Za-z])", given)
    amount = None if is_ambiguous else _amount(given, unit, _MILLISECONDS, terms_max=6)
    if amount is None:
        raise _refusal(given, "duration", "500ms, 30s, 5m, 1h30m or 7d")
    return amount


def parse_size(given: object, unit: str = "B") -> int:
    """Parse a size and return it in ``unit``, which is also the default for a bare number.

    KiB and K are 1024 bytes, and kB is 1000.  The result is rounded up, so that a small size does
    not become 0, which often means "no limit".  Raises ValueError if the size is invalid.
    """
    amount = _amount(given, unit, _BYTES, terms_max=1)
    has_unit = isinstance(given, str) and given.rstrip()[-1:].isalpha()
    if amount is None or math.isinf(amount) or not (has_unit or amount.is_integer()):
        raise _refusal(given, "size", "4096B, 512KiB, 64MiB or 1.5GB")
    # Round off floating-point error first, or ceil() would turn 1.1kB into 1101 bytes.
    return math.ceil(round(amount, 9 if amount < 1e6 else 3))


def format_duration(seconds: float) -> str:
    """Format a duration in the largest unit that gives a whole number."""
    for name in ("d", "h", "m", "s", "ms"):
        count = seconds * 1000 / _MILLISECONDS[name]
        if count >= 1 and count.is_integer():
            return f"{count:.0f}{name}"
    return f"{seconds:g}s"


def format_size(size: int) -> str:
    """Format a size in the largest unit that gives a whole number."""
    for name in ("TiB", "GiB", "MiB", "KiB"):
        if size and size % _BYTES[name.lower()] == 0:
            return f"{size // _BYTES[name.lower()]} {name}"
    return f"{size} bytes"


def _amount(given: object, unit: str, units: Mapping[str, int], terms_max: int) -> float | None:
    """Convert ``given`` to a number of ``unit``; return None if it is malformed or negative."""
    if isinstance(given, bool) or not isinstance(given, str | int | float):
        return None
    try:
        amount = float(given)
    except OverflowError:
        return None
    except ValueError:
        text = str(given).strip()
        terms = re.findall(_TERM, text) if len(text) <= _CHARACTERS_MAX else []
        if not 1 <= len(terms) <= terms_max or re.sub(_TERM, "", text):
            return None
        try:
            total = sum(float(number) * units[name.lower()] for number, name in terms)
        except KeyError, ValueError:
            return None
        return total / units[unit.lower()]
    return amount if amount >= 0 else None  # also rejects NaN


def _refusal(given: object, kind: str, examples: str) -> ValueError:
    shown = repr(given)
    if len(shown) > _CHARACTERS_MAX:
        shown = shown[:_CHARACTERS_MAX] + "..."
    return ValueError(f"{shown} is not a {kind}; write it like {examples}")
