"""Ranges without keys, in which LevelDB still has deleted keys or old values.

LevelDB keeps these entries until it merges their tables, and an iterator skips them one by one, up
to the next key that exists, even if that key is far beyond the range that is read.  After a million
deletions, this takes some 0.3 s each time.  So the longest gaps are remembered, and an iterator
seeks to their ends.

An iterator that begins before a gap must not run into it.  A gap therefore begins directly after an
existing key, and grows when that key is deleted.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Container, Iterator, Sequence
from operator import attrgetter
from time import perf_counter, thread_time
from typing import NamedTuple

from attrs import define

from uring.raft_node.store.leveldb import END, Cursor, key_at, step_back

GAPS_MAX = 128
"""The limit for the number of gaps, because each write checks all of them."""
GAP_KEYS = 64
"""The number of adjacent deletions in one write from which they are remembered as a gap."""
SLOW_SECONDS = 0.0002
"""The duration of one step of an iterator from which it has probably crossed a gap."""
ENTRY_SECONDS = 0.2e-6
"""The time in which LevelDB skips one entry."""
BYTE_SECONDS = 5e-9
"""The time in which LevelDB reads and checks one byte of a value, at the most."""
BACKWARD_COST = 16
"""How much slower an iterator skips entries backward than forward."""


class Gap(NamedTuple):
    """No key exists from ``start`` up to, but not including, ``stop``."""

    start: bytes
    stop: bytes
    entries: float
    """The estimated number of entries in this range; each slow crossing counts them again."""

    @property
    def previous(self) -> bytes | None:
        """The key directly before the gap, if there can be one."""
        return self.start[:-1] if self.start.endswith(b"\x00") else None


_START = attrgetter("start")
_STOP = attrgetter("stop")
_ENTRIES = attrgetter("entries")


@define(eq=False)
class Gaps:
    """The known gaps of a database between two writes.

    Several threads may read and add gaps.  If two add one at the same time, one can be lost, and is
    found again later.
    """

    _gaps: tuple[Gap, ...] = ()
    """In ascending order; they do not touch each other."""

    def copy(self) -> Gaps:
        return Gaps(self._gaps)

    def walk(self, cursor: Cursor, start: bytes, stop: bytes) -> Iterator[bytes]:
        """Move ``cursor`` to each key from ``start`` up to ``stop``, and yield the key."""
        while True:
            gap = self._from(start)
            if gap.start <= start:
                start = gap.stop
                gap = self._from(start)
            if start >= stop:
                return
            last_before_gap = gap.previous
            used = thread_time()
            key = self._seek(cursor, start, used)
            while key < stop:
                yield key
                if key == last_before_gap:
                    break
                previous = key
                began = perf_counter()
                cursor.next()
                key = cursor.key() if cursor.valid() else END  # key_at, without the call
                if perf_counter() - began > SLOW_SECONDS:
                    self._add_if_slow(cursor, previous + b"\x00", began, used)
                    used = thread_time()
                if key >= gap.stop:
                    gap = self._from(key)
                    last_before_gap = gap.previous
            else:
                return
            start = gap.stop

    def _seek(self, cursor: Cursor, start: bytes, used: float) -> bytes:
        """Move ``cursor`` to the first key from ``start`` on, and return that key."""
        began = perf_counter()
        cursor.seek(start)
        key = key_at(cursor)
        if key > start and perf_counter() - began > SLOW_SECONDS:
            known = self._from(start)
            entries = (perf_counter() - began) / ENTRY_SECONDS
            if known.stop <= key and known.entries > BACKWARD_COST * entries:
                # Many seeks have begun before the known part of this gap, and have crossed it.
                start = step_back(cursor) + b"\x00"
                cursor.seek(key)
            self._add_if_slow(cursor, start, began, used)
        return key

    def _add_if_slow(self, cursor: Cursor, start: bytes, began: float, used: float) -> None:
        """Add a gap up to ``cursor``, unless other threads or a large value have taken the time.

        ``began`` is a value of ``perf_counter``, and ``used`` an earlier one of ``thread_time``,
        which is too slow to be called at each step.
        """
        seconds = min(perf_counter() - began, thread_time() - used)
        if seconds > SLOW_SECONDS and cursor.valid():
            # With a gap before each large value, iterators would seek at each key.
            seconds -= len(cursor.value()) * BYTE_SECONDS
        if seconds > SLOW_SECONDS:
            self._add(Gap(start, key_at(cursor), seconds / ENTRY_SECONDS))

    def _from(self, key: bytes) -> Gap:
        """Return the first gap that ends after ``key``, or one beyond all keys."""
        gaps = self._gaps
        place = bisect_right(gaps, key, key=_STOP)
        return gaps[place] if place < len(gaps) else Gap(END + END, END + END, 0)

    def _touching(self, key: bytes) -> Gap | None:
        """Return the gap that contains ``key``, or ends at it."""
        gaps = self._gaps
        place = bisect_left(gaps, key, key=_STOP)
        return gaps[place] if place < len(gaps) and gaps[place].start <= key else None

    def _add(self, gap: Gap) -> None:
        """Add a gap, and join it with those that it touches."""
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
        """Note that the ascending ``keys`` will be deleted; ``cursor`` still finds them."""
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
        """Return the start of the gap that will contain the deleted ``key``."""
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
        """Note that the ascending ``keys`` will be stored.

        Of a gap that gets keys, only the parts before the first and after the last one are kept.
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
