"""The values of keys that are appended, which can be too large to be copied in the reactor."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Protocol, TypeAlias


class Pieces(Protocol):
    """A value that is produced while it is written, in any thread and any number of times."""

    def __len__(self) -> int: ...
    def __iter__(self) -> Iterator[bytes]: ...
    def __bytes__(self) -> bytes: ...


Value: TypeAlias = bytes | Pieces


def pieces_of(value: Value) -> Iterator[bytes]:
    return iter((value,) if isinstance(value, bytes) else value)
