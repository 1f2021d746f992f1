"""Finds a name that a JSON object has twice.  msgspec silently keeps the last value."""

import json
from typing import Any

from uring.utils.inputs.misspellings import quoted


def require_unique_names(text: str | bytes) -> None:
    """Raise ValueError if an object in ``text``, which must be valid JSON, repeats a name."""
    _DECODER.decode(text if isinstance(text, str) else text.decode())


def _check(pairs: list[tuple[str, Any]]) -> None:
    names = set()
    for name, _ in pairs:
        if name in names:
            raise ValueError(
                f"an object has {quoted(name)} twice, so one would be lost; keep one, or give "
                "each its own { }"
            )
        names.add(name)


_DECODER = json.JSONDecoder(object_pairs_hook=_check)
