"""Exponential backoff."""

_RETRIES_MAX = 64
"""Every delay has reached its limit by then, and a much higher power would overflow."""


def backoff_delay(retries: int, first: float, longest: float, factor: float = 2) -> float:
    """Return ``first``, multiplied by ``factor`` for each earlier retry, up to ``longest``."""
    return min(first * factor ** min(max(retries, 0), _RETRIES_MAX), longest)
