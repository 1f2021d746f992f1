"""Values from 20 bytes to 60 kB: the history and its checkers only keep their short names."""

from random import Random
from typing import Any

from attrs import evolve

from tests.long.faults.history import Call

BYTES_MIN, BYTES_MAX = 20, 60_000


def long(name: str | None) -> str | None:
    """Return the value that is stored for ``name``: the name, again and again."""
    if name is None:
        return None
    size = round(BYTES_MIN * (BYTES_MAX / BYTES_MIN) ** Random(name).random())
    return (f"{name} " * (size // len(name) + 1))[:size]


def short(value: str | None) -> str | None:
    """Return the name of a value that was read, or the beginning of a value that nobody wrote."""
    if value is None:
        return None
    name = value.partition(" ")[0]
    return name if value == long(name) else f"{value[:60]}... ({len(value)} characters)"


def asked(call: Call) -> Call:
    """Return a call as it is sent."""
    return evolve(call, argument=long(call.argument), check=long(call.check))


def answered(answer: Any) -> Any:
    """Return an answer as the history keeps it."""
    if isinstance(answer, tuple):
        stored, current = answer
        return stored, short(current)
    return short(answer) if isinstance(answer, str) else answer
