"""The filters of listing and bulk cancellation, and the search for the timers that they match."""

from collections.abc import Iterator
from contextlib import suppress
from enum import Enum
from typing import Final, Literal, NamedTuple

from attrs import frozen

from uring.core.recipes.errors import InvalidValue
from uring.core.recipes.jobs.timer_store import Scan, Scanned, TimerStore, Versioned, get_many
from uring.core.recipes.jobs.timers import Failure, Record, TimerKeys
from uring.core.recipes.stored_json import HasValue

type TimerState = Literal["given_up", "due"]
TIMER_STATES: Final = ("given_up", "due")
CANDIDATES_MIN = 200
"""How many timers from an index a page examines, even if fewer are wanted."""


class NoKey(Enum):
    """The type of ``NO_KEY``."""

    NO_KEY = "NO_KEY"

    def __repr__(self) -> str:
        return self.name


NO_KEY: Final = NoKey.NO_KEY
"""As a ``concurrency_key`` filter, selects the timers that have no concurrency key."""


@frozen
class TimerFilter:
    """Selects the timers that match all fields.  A field that is None matches every timer."""

    prefix: str = ""
    concurrency_key: str | NoKey | None = None
    state: TimerState | None = None
    now: int = 0
    """The time, in milliseconds, at which a timer must be due for the state "due"."""

    @property
    def depends_on_record(self) -> bool:
        return self.concurrency_key is not None or self.state is not None

    def matches(self, record: Record) -> bool:
        key = NO_KEY if record.concurrency_key is None else record.concurrency_key
        if self.concurrency_key not in (None, key):
            return False
        if self.state == "given_up":
            return record.failed
        if self.state == "due":
            return record.due <= self.now and not (record.failed or record.is_recurring)
        return True

    def matches_stored(self, timer: HasValue) -> bool:
        """Like :meth:`matches`.  An unreadable timer has no known key or state."""
        if not self.depends_on_record:
            return True
        record = Record.of(timer)
        return record is not None and self.matches(record)


class TimerPage(NamedTuple):
    timers: dict[str, Versioned]
    """The stored records of the matching timers, sorted by name.  A page can be empty."""
    cursor: str | None
    """The name after which the next page starts, or None on the last page."""


@frozen
class TimerSearch:
    """Finds the timers that match a filter, one page at a time, in the order of their names.

    A timer moves between the indexes as it runs, but keeps its name.  So a timer that matches
    throughout the search is found exactly once.
    """

    store: TimerStore
    keys: TimerKeys
    filter: TimerFilter

    async def page(self, after: str, limit: int) -> TimerPage:
        """Return at most ``limit`` timers whose names sort after ``after``."""
        indexed = await self._indexed_names(after)
        if indexed is None:
            timers, cursor = await self._scan_records(after, limit)
        else:
            names, cursor = _cut(*indexed, max(limit, CANDIDATES_MIN))
            timers = await get_many(self.store, self.keys.timer, names)
        matching = [name for name, each in timers.items() if self.filter.matches_stored(each)]
        names, cursor = _cut(matching, cursor, limit)
        return TimerPage({name: timers[name] for name in names}, cursor)

    async def _scan_records(self, after: str, limit: int) -> TimerPage:
        folder = self.keys.timer
        scan = self._scan(folder, after, needs_values=True)
        if not self.filter.depends_on_record:
            scan = scan._replace(limit=limit)
        (found,) = await self.store.scan([scan])
        timers = {key.removeprefix(folder): each for key, each in found.items.items()}
        return TimerPage(timers, _last_name(folder, found))

    async def _indexed_names(self, after: str) -> tuple[list[str], str | None] | None:
        """Return the names of the timers that may match, and a cursor; None if no index helps.

        Each timer is waiting, running or given up, and each of these states has an index.
        """
        keys = self.keys
        key = self.filter.concurrency_key
        failures = self._scan(keys.failed, after, needs_values=True)
        if self.filter.state == "given_up":
            (failed,) = await self.store.scan([failures])
            return list(self._given_up(failed)), _last_name(keys.failed, failed)
        if not isinstance(key, str):
            return None
        scans = [Scan(keys.keyed.due_of(key)), self._scan(keys.run, after), failures]
        waiting, running, failed = await self.store.scan(scans)
        # This index is sorted by time, so a part of it does not tell which names come next.
        if waiting.end is not None:
            return None
        names = {*self._waiting(waiting, after), *self._given_up(failed)}
        names.update(each.removeprefix(keys.run) for each in running.items)
        ends = _last_name(keys.run, running), _last_name(keys.failed, failed)
        end = min(filter(None, ends), default=None)
        return sorted(name for name in names if end is None or name <= end), end

    def _scan(self, folder: str, after: str, needs_values: bool = False) -> Scan:
        return Scan(folder + self.filter.prefix, after and folder + after, needs_values)

    def _waiting(self, entries: Scanned, after: str) -> Iterator[str]:
        for key in entries.items:
            with suppress(InvalidValue):  # Skip keys that uring did not write.
                name = self.keys.keyed.parse_entry(key).name
                if name > after and name.startswith(self.filter.prefix):
                    yield name

    def _given_up(self, failures: Scanned) -> Iterator[str]:
        for key, item in failures.items.items():
            failure = Failure.of(item)
            if failure is None or failure.failed:
                yield key.removeprefix(self.keys.failed)


def _last_name(folder: str, scanned: Scanned) -> str | None:
    return None if scanned.end is None else scanned.end.removeprefix(folder)


def _cut(names: list[str], cursor: str | None, limit: int) -> tuple[list[str], str | None]:
    return (names[:limit], names[limit - 1]) if len(names) > limit else (names, cursor)
