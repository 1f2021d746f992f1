"""A cache of chunks of the change history (*pieces*), shared by all lagging subscriptions.

After a failover, hundreds of watches resume at about the same revision, and most of them match only
a few changes.  The cache therefore keeps a piece's key names for longer than its changes.  With the
names, a watch can skip the pieces that do not match its prefix, and has to reload only the pieces
that do.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from itertools import count
from operator import attrgetter

from attrs import define, field

from uring.core.keyspace.changes import Change
from uring.core.watch.recent_changes import notifications
from uring.core.watch.subscription import Notification

NAMES_BYTES = 16 << 20
CHANGES_BYTES = 2 << 20
"""The cache's memory limits: NAMES_BYTES for the key names of all pieces, and CHANGES_BYTES for the
full changes, which only recently used pieces keep."""
OVERHEAD = 200
"""The estimated memory overhead of each cached piece and each change, in bytes."""
NAME_OVERHEAD = 48
"""The estimated memory overhead of each key name, in bytes."""
SELECTIONS_MAX = 4
"""The maximum number of watched prefixes for which one piece of the history caches the matching
notifications."""

_FIRST = attrgetter("first")
_REVISION = attrgetter("revision")


@define(eq=False)
class Piece:
    """A chunk of the history: the changes from revision ``first`` to ``last``, inclusive."""

    first: int
    last: int
    names: list[bytes]
    """The names of the changed keys, in ascending order."""
    names_size: int
    changes: Sequence[Change]
    """The changes themselves, or empty if they were evicted and must be read again."""
    size: int
    used: float = field(default=0.0, init=False)
    """The time at which the piece was added to the cache, or was last searched."""
    _index: list[tuple[bytes, int]] = field(factory=list, init=False)
    """A sorted list of (key name, index into ``changes``).  It is built on first use."""
    _selections: dict[bytes, list[Notification]] = field(factory=dict, init=False)

    @classmethod
    def of(cls, changes: Sequence[Change]) -> Piece | None:
        if not changes:
            return None
        names = sorted(dict.fromkeys([each.name for each in changes]))
        names_size = sum(map(len, names)) + NAME_OVERHEAD * len(names) + OVERHEAD
        size = sum([len(each.new) + len(each.old) for each in changes]) + OVERHEAD * len(changes)
        return cls(changes[0].revision, changes[-1].revision, names, names_size, changes, size)

    def may_have(self, prefix: bytes) -> bool:
        place = bisect_left(self.names, prefix)
        return place < len(self.names) and self.names[place].startswith(prefix)

    def select(self, prefix: bytes, first: int) -> Sequence[Notification]:
        """Return the notifications for keys with ``prefix``, starting at revision ``first``."""
        found = self._selections.get(prefix)
        if found is None:
            if len(self._selections) >= SELECTIONS_MAX:
                del self._selections[next(iter(self._selections))]
            wanted = [self.changes[place] for place in sorted(self._places_of(prefix))]
            found = self._selections[prefix] = list(notifications(wanted))
        return found[bisect_left(found, first, key=_REVISION) :]

    def _places_of(self, prefix: bytes) -> Iterator[int]:
        if not self.may_have(prefix):  # most pieces do not, and sorting them is expensive
            return
        if not self._index:
            self._index = sorted(zip([each.name for each in self.changes], count()))
        for place in range(bisect_left(self._index, (prefix,)), len(self._index)):
            name, found = self._index[place]
            if not name.startswith(prefix):
                return
            yield found

    def end_before(self, revision: int) -> None:
        if self.last >= revision:
            self.last = revision - 1
            self.changes = self.changes[: bisect_left(self.changes, revision, key=_REVISION)]
            self._selections = {}
            self._index = []

    def drop_changes(self) -> None:
        self.changes = ()
        self._selections = {}
        self._index = []


@define(eq=False)
class PieceCache:
    _pieces: list[Piece] = field(factory=list, init=False)
    """The cached pieces in order of revision.  They never overlap."""
    _names_size: int = field(default=0, init=False)
    _loaded: dict[Piece, None] = field(factory=dict, init=False)
    """The pieces whose changes are in memory, least recently used first."""
    _changes_size: int = field(default=0, init=False)

    def skip(self, revision: int, prefix: bytes, now: float) -> tuple[int, Piece | None, int]:
        """Advance from ``revision`` past all cached pieces that have no key with ``prefix``.

        Return the revision reached, the piece that contains that revision (or None if no cached
        piece does), and the number of pieces searched.
        """
        pieces = self._pieces
        searched = 0
        for place in range(max(0, bisect_right(pieces, revision, key=_FIRST) - 1), len(pieces)):
            piece = pieces[place]
            if piece.first > revision:
                break
            if piece.last >= revision:
                searched += 1
                piece.used = now
                if piece.may_have(prefix):
                    if piece in self._loaded:
                        self._loaded[piece] = self._loaded.pop(piece)
                    return revision, piece, searched
                revision = piece.last + 1
        return revision, None, searched

    def add(self, piece: Piece, now: float) -> None:
        """Add a newly read piece, trimming it or its predecessor so that no pieces overlap."""
        piece.used = now
        while self._pieces and self._names_size > NAMES_BYTES:
            self._remove(0)
        pieces = self._pieces
        place = bisect_left(pieces, piece.first, key=_FIRST)
        if place < len(pieces) and pieces[place].first == piece.first:
            self._remove(place)
        if place:
            pieces[place - 1].end_before(piece.first)
        if place < len(pieces):
            piece.end_before(pieces[place].first)
        pieces.insert(place, piece)
        self._names_size += piece.names_size
        while self._loaded and self._changes_size + piece.size > CHANGES_BYTES:
            self._unload(next(iter(self._loaded)))
        self._loaded[piece] = None
        self._changes_size += piece.size

    def expire(self, before: float) -> None:
        """Evict the pieces that have not been used since the time ``before``."""
        for place in reversed(range(len(self._pieces))):
            if self._pieces[place].used < before:
                self._remove(place)

    def _remove(self, place: int) -> None:
        piece = self._pieces.pop(place)
        self._names_size -= piece.names_size
        if piece in self._loaded:
            self._unload(piece)

    def _unload(self, piece: Piece) -> None:
        del self._loaded[piece]
        self._changes_size -= piece.size
        piece.drop_changes()
