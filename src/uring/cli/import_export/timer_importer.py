"""Stores the timers for ``uring import``, rebuilding their index entries.

The file's own index entries are ignored, because an export is not an atomic snapshot.  They may
omit a timer that was running or being set during the export, and without an index entry that timer
would never run.
"""

import re
from collections.abc import Iterator

from attrs import define, evolve, field

from uring.cli.import_export.file_format import KeyRecord
from uring.client import compare, get_op, put_op
from uring.client.base import BaseClient
from uring.core.recipes.jobs import timers
from uring.core.recipes.jobs.give_up_calls import ANY_SET, FOLDER
from uring.core.recipes.jobs.keyed_timers import SlotInfo
from uring.core.recipes.jobs.timer_store import OPERATIONS_MAX
from uring.core.recipes.stored_json import Stored
from uring.core.recipes.values import key_to_json

TIMERS_MAX = OPERATIONS_MAX // 4
"""The maximum number of timers per transaction.  Each timer needs up to four keys."""
CHARACTERS_MAX = 128 * 1024
"""A batch of timers is sent once its estimated size reaches this many characters.

This is well below the request size limit, because the last timer can overshoot it, and the request
also contains index entries and comparisons.
"""

_INDEXES: dict[str, type[Stored]] = {
    "due": timers.Entry,
    "failed": timers.Failure,
    "run": timers.ClaimInfo,
    "keyed/due": timers.Entry,
    "keyed-by-time": timers.Entry,
    "keyed/slot": SlotInfo,
}
_KEY = re.compile(rf"(?s){timers.PREFIX}({ANY_SET})/(timer|{'|'.join(_INDEXES)})/(.+)")
_CALL_KEY = re.compile(rf"(?s){timers.PREFIX}([^/]+)/{FOLDER}/(timer|run)/(.+)")
_PAUSE_KEY = re.compile(rf"{timers.PREFIX}[^/]+/paused")


def is_pause(record: KeyRecord) -> bool:
    return _PAUSE_KEY.fullmatch(record.key) is not None


@define
class DeferredCalls:
    """Holds back the calls of ``on_give_up`` until all timers are stored.

    In a file, calls precede their timers.  A worker withdraws a call whose timer is missing.
    """

    _calls: dict[tuple[str, str], tuple[KeyRecord, timers.Record]] = field(factory=dict, init=False)
    _claimed: set[tuple[str, str]] = field(factory=set, init=False)

    def take(self, record: KeyRecord) -> bool:
        """Collect ``record`` if it is a call or a call's claim, and return whether it is."""
        if (found := _match(_CALL_KEY, record)) is None:
            return False
        set_name, kind, name = found.groups()
        if kind == "run" and timers.ClaimInfo.decode(record.value) is not None:
            self._claimed.add((set_name, name))
            return True
        call = timers.Record.decode(record.value)
        if kind == "timer" and call is not None and not call.is_recurring:
            self._calls[set_name, name] = record, call
            return True
        return False

    def records(self) -> Iterator[KeyRecord]:
        for name, (record, call) in self._calls.items():
            if name in self._claimed:
                # Claims are not imported, so the call itself must show that it has begun.
                yield evolve(record, value=call.begin(call.start).interrupt().encode())
            else:
                yield record


def _match(pattern: re.Pattern[str], record: KeyRecord) -> re.Match[str] | None:
    """Match the record's key, unless it has a lease or is not UTF-8, unlike any timer's key."""
    found = pattern.fullmatch(record.key)
    if found is None or record.ttl is not None or not isinstance(key_to_json(record.key), str):
        return None
    return found


@define
class TimerImport:
    """Collects the timers for one transaction."""

    records: list[KeyRecord] = field(factory=list, init=False)
    _timers: dict[tuple[str, str], timers.Record] = field(factory=dict, init=False)
    """The collected timers, by (set name, timer name)."""

    @property
    def is_full(self) -> bool:
        size = sum(5 * len(each.key) + len(each.value) for each in self.records)
        return len(self.records) >= TIMERS_MAX or size >= CHARACTERS_MAX

    def take(self, record: KeyRecord) -> bool:
        """Collect ``record`` if it is a timer, or drop it if it is a timer's index entry.

        Return True in both cases.  Return False for any other record, which the caller must store.
        """
        if (found := _match(_KEY, record)) is None:
            return False
        set_name, kind, name = found.groups()
        if kind in _INDEXES:
            return _INDEXES[kind].decode(record.value) is not None
        timer = timers.Record.decode(record.value)
        if timer is not None:
            self.records.append(record)
            self._timers[set_name, name] = timer
        return timer is not None

    async def store(self, client: BaseClient) -> tuple[int, int]:
        """Store the timers that do not exist yet.  Return (keys written, timers skipped)."""
        new = [
            (timers.TimerKeys(set_name), name, it) for (set_name, name), it in self._timers.items()
        ]
        total = len(new)
        self.records = []
        self._timers = {}
        # Maps each existing claim (a key that marks a timer as running) to its revision.  Even a
        # new timer can have a claim, left by an earlier timer of the same name that was cancelled
        # while running.
        claims: dict[str, int] = {}
        while new:
            names = [key for keys, name, _ in new for key in (keys.timer + name, keys.run + name)]
            puts = [
                put_op(key, value)
                for keys, name, timer in new
                for key, value in keys.changes(name, None, timer, keys.run + name in claims).items()
                if value is not None
            ]
            unchanged = [compare(key, "revision", claims.get(key, 0)) for key in names]
            done = await client.txn(unchanged, puts, [get_op(key) for key in names])
            if done.succeeded:
                return len(puts), total - len(new)
            claims = {item.key: item.revision for item in done.results if item}
            new = [(keys, name, it) for keys, name, it in new if keys.timer + name not in claims]
        return 0, total
