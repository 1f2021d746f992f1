"""Tracks *gaps*: key ranges that hold only LevelDB's tombstones and overwritten values.

LevelDB keeps such dead entries until it compacts their tables.  An iterator skips them one by one
until it reaches a live key, even if that key is far beyond the range being read.  After a million
deletions, that takes about 0.3 s on every scan.  This module remembers the longest gaps, so that an
iterator can seek past them instead.

A single step into a gap already walks through all of it, so the iterator must seek from the last
live key before the gap.  A gap therefore starts immediately after a live key, and is extended
backward when that key is deleted.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Container, Iterator, Sequence
from operator import attrgetter
from time import perf_counter, thread_time
from typing import NamedTuple

from attrs import define

from uring.raft_node.store.leveldb import END, Cursor, key_at, step_back

GAPS_MAX = 128
"""The maximum number of gaps (ranges of deleted keys) to remember.  It is small because every write
checks all gaps."""
GAP_KEYS = 64
"""If one write deletes at least this many adjacent keys, their range is remembered as a gap."""
SLOW_SECONDS = 0.0002
"""An iterator step that takes more seconds than this has probably skipped many deleted keys."""
ENTRY_SECONDS = 0.2e-6
"""The estimated time in seconds that LevelDB needs to skip one deleted or overwritten entry."""
BYTE_SECONDS = 5e-9
"""The maximum time in seconds that LevelDB needs to read and checksum one byte of a value."""
BACKWARD_COST = 16
"""An iterator skips deleted entries this many times more slowly backward than forward."""


class Gap(NamedTuple):
    """A range ``start <= key < stop`` that contains no live key."""

    start: bytes
    stop: bytes
    entries: float
    """The estimated number of dead entries in the gap, summed over all slow crossings by iterators.
    When there are too many gaps, those with the lowest sum are forgotten first."""

    @property
    def previous(self) -> bytes | None:
        """The key just before the gap, or None if it cannot be derived from ``start``."""
        return self.start[:-1] if self.start.endswith(b"\x00") else None


@define(eq=False)
class CopiedValue:
    """The last value that a walk has copied to learn its size.  It is valid only for that cursor.

    A reader that needs the value takes it from here, because a second copy would double its time.
    """

    key: bytes = END
    value: bytes = b""


_START = attrgetter("start")
_STOP = attrgetter("stop")
_ENTRIES = attrgetter("entries")


@define(eq=False)
class Gaps:
    """The known gaps (ranges of deleted keys) in a database, valid until the next write.

    Several threads may read and add gaps without locking.  If two threads add a gap at the same
    time, one gap can be lost.  That is harmless, because a later scan finds the gap again.
    """

    _gaps: tuple[Gap, ...] = ()
    """The gaps in ascending order.  They never overlap or touch."""

    def copy(self) -> Gaps:
        return Gaps(self._gaps)

    def walk(
        self, cursor: Cursor, start: bytes, stop: bytes, copied: CopiedValue | None = None
    ) -> Iterator[bytes]:
        """Move ``cursor`` through the keys with ``start <= key < stop``, yielding each key.

        Known gaps are skipped with a seek, and unusually slow steps are recorded as new gaps.
        """
        copied = copied or CopiedValue()
        while True:
            gap = self._from(start)
            if gap.start <= start:
                start = gap.stop
                gap = self._from(start)
            if start >= stop:
                return
            last_before_gap = gap.previous
            used = thread_time()
            key = self._seek(cursor, start, used, copied)
            while key < stop:
                yield key
                if key == last_before_gap:
                    break
                previous = key
                began = perf_counter()
                cursor.next()
                key = cursor.key() if cursor.valid() else END  # key_at(), inlined for speed
                if perf_counter() - began > SLOW_SECONDS:
                    self._add_if_slow(cursor, previous + b"\x00", began, used, copied)
                    used = thread_time()
                if key >= gap.stop:
                    gap = self._from(key)
                    last_before_gap = gap.previous
            else:
                return
            start = gap.stop

    def _seek(self, cursor: Cursor, start: bytes, used: float, copied: CopiedValue) -> bytes:
        """Move ``cursor`` to the first key at or after ``start``, and return that key."""
        began = perf_counter()
        cursor.seek(start)
        key = key_at(cursor)
        if key > start and perf_counter() - began > SLOW_SECONDS:
            known = self._from(start)
            entries = (perf_counter() - began) / ENTRY_SECONDS
            if known.stop <= key and known.entries > BACKWARD_COST * entries:
                # This seek started before a known gap and still ran through it, so the gap begins
                # earlier than recorded.  Step backward to find its real start.  That is slow, so do
                # it only once the slow seeks have together cost more than it will.
                start = step_back(cursor) + b"\x00"
                cursor.seek(key)
            self._add_if_slow(cursor, start, began, used, copied)
        return key

    def _add_if_slow(
        self, cursor: Cursor, start: bytes, began: float, used: float, copied: CopiedValue
    ) -> None:
        """Record a gap from ``start`` to the cursor if skipping deleted keys made the move slow.

        ``began`` is the ``perf_counter()`` just before the move.  ``used`` is an earlier reading of
        ``thread_time()``, which is too expensive to call before every move.  The smaller of the two
        elapsed times counts, so that waiting for other threads is not mistaken for a gap.
        """
        seconds = min(perf_counter() - began, thread_time() - used)
        if seconds > SLOW_SECONDS and cursor.valid():
            # Subtract the time for reading the value.  Otherwise every large value would be
            # mistaken for a gap, and iterators would do a needless seek there.
            copied.key = cursor.key()
            copied.value = cursor.value()
            seconds -= len(copied.value) * BYTE_SECONDS
        if seconds > SLOW_SECONDS:
            self._add(Gap(start, key_at(cursor), seconds / ENTRY_SECONDS))

    def _from(self, key: bytes) -> Gap:
        """Return the first gap that ends after ``key``, or a sentinel gap beyond all keys."""
        gaps = self._gaps
        place = bisect_right(gaps, key, key=_STOP)
        return gaps[place] if place < len(gaps) else Gap(END + END, END + END, 0)

    def _touching(self, key: bytes) -> Gap | None:
        """Return the gap that contains ``key`` or ends exactly at it, or None."""
        gaps = self._gaps
        place = bisect_left(gaps, key, key=_STOP)
        return gaps[place] if place < len(gaps) and gaps[place].start <= key else None

    def _add(self, gap: Gap) -> None:
        """Add ``gap``, merging it with any gaps that it overlaps or touches."""
        gaps = list(self._gaps)
        low = bisect_left(gaps, gap.start, key=_STOP)
        high = bisect_right(gaps, gap.stop, key=_START)
        joined = [gap, *gaps[low:high]]
        start = min(map(_START, joined))
        stop = max(map(_STOP, joined))
        gaps[low:high] = [Gap(start, stop, sum(map(_ENTRIES, joined)))]
        self._keep_longest(gaps)

    def _keep_longest(self, gaps: list[Gap]) -> None:
        if len(gaps) > GAPS_MAX:
            gaps = sorted(sorted(gaps, key=_ENTRIES)[-GAPS_MAX:])
        self._gaps = tuple(gaps)

    # -- writes ----------------------------------------------------------------------------------

    def delete(self, cursor: Cursor, keys: Sequence[bytes]) -> None:
        """Update the gaps for a deletion of the sorted ``keys``.

        Call this before the deletion is written, while ``cursor`` can still see the keys.
        """
        deleted = set(keys)
        edges = [key for gap in self._gaps for key in (gap.previous, gap.stop) if key in deleted]
        stop = b""
        for key in sorted({*filter(None, edges), *keys[GAP_KEYS - 1 :: GAP_KEYS]}):
            if key < stop:
                continue
            start = self._start_before(cursor, key, deleted)
            stop = next((each for each in self.walk(cursor, key, END) if each not in deleted), END)
            count = bisect_left(keys, stop) - bisect_left(keys, start)
            if count >= GAP_KEYS or key in edges:
                self._add(Gap(start, stop, count))

    def _start_before(self, cursor: Cursor, key: bytes, deleted: Container[bytes]) -> bytes:
        """Return where the gap around ``key`` will start once the ``deleted`` keys are gone."""
        is_at_key = False
        while True:
            if (gap := self._touching(key)) is not None:
                if gap.previous is None or gap.previous not in deleted:
                    return gap.start
                key = gap.previous
                is_at_key = False
                continue
            if not is_at_key:
                cursor.seek(key)
            key = step_back(cursor)
            is_at_key = True
            if key not in deleted:
                return key + b"\x00"

    def put(self, keys: Sequence[bytes]) -> None:
        """Update the gaps for a write of the sorted ``keys``.

        A gap that contains written keys is split.  Only the part before the first written key and
        the part after the last written key remain gaps.
        """
        parts = []
        for gap in self._gaps:
            low = bisect_left(keys, gap.start)
            high = bisect_left(keys, gap.stop)
            if low == high:
                parts.append(gap)
            else:
                parts.append(Gap(gap.start, keys[low], gap.entries / 2))
                parts.append(Gap(keys[high - 1] + b"\x00", gap.stop, gap.entries / 2))
        self._keep_longest([gap for gap in parts if gap.start < gap.stop])
