"""A log of recent partition moves and their reasons, kept in ``keeper/moves`` for display."""

from collections import Counter, defaultdict
from typing import Literal

import msgspec
from attrs import define, field
from msgspec import Struct
from msgspec.json import Decoder

from uring.core.keyspace.commands import Put
from uring.core.partitions.model import Partitions
from uring.core.recipes.partitions import ranges

MOVES_KEPT = 30
"""The maximum number of entries in the history of moves."""
RANGES_KEPT = 20
"""The maximum number of partition ranges in one entry."""
WORKERS_KEPT = 5
"""The maximum number of worker names in one entry."""

type Reason = Literal[
    "start",
    "join",
    "leave",
    "crash",
    "restart",
    "rejoin",
    "balance",
    "drain",
    "failure",
    "resize",
    "pause",
    "resume",
    "trial",
    "retry",
]


class Move(Struct, frozen=True):
    """A log entry: the partitions that one assignment moved for the same reason."""

    at: float
    reason: str
    count: int
    ranges: list[list[int]]
    from_: list[str] = msgspec.field(name="from")
    to: list[str]


_MOVES = Decoder(list[Move])


def read_moves(found: Partitions) -> list[Move]:
    """Return the recent moves, newest first."""
    return found.note("moves", _MOVES) or []


@define
class MoveLog:
    """Collects the moves that one assignment makes."""

    _moves: defaultdict[str, list[tuple[int, str | None, str | None]]] = field(
        factory=lambda: defaultdict(list), init=False
    )

    def add(self, reason: Reason, part: int, from_: str | None, to: str | None) -> None:
        self._moves[reason].append((part, from_, to))

    def counts(self) -> Counter[str]:
        return Counter({reason: len(each) for reason, each in self._moves.items()})

    def puts(self, found: Partitions, now: float) -> list[Put]:
        """Return the operations that prepend the collected moves to the stored log."""
        new = []
        for reason, moves in self._moves.items():
            parts, givers, takers = zip(*moves, strict=True)
            shown = ranges(sorted(parts))[:RANGES_KEPT]
            new.append(Move(round(now, 3), reason, len(parts), shown, _most(givers), _most(takers)))
        return [found.put_note("moves", [*new, *read_moves(found)][:MOVES_KEPT])] if new else []


def _most(workers: tuple[str | None, ...]) -> list[str]:
    return [name for name, _ in Counter(filter(None, workers)).most_common(WORKERS_KEPT)]
