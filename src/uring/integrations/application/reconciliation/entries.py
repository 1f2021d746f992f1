"""Reads the expected and the stored entries of a set.  An entry is a timer or an item."""

from __future__ import annotations

import hashlib
from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Iterator, Mapping
from typing import Any, NamedTuple

import msgspec
from attrs import define

from uring.client.internal import (
    ClientStore,
    check_item_name,
    data_type_of,
    encode_item,
    job_time,
    prepare_change,
)
from uring.core.recipes import assignments, timers
from uring.core.recipes.stored_json import HasValue
from uring.core.recipes.timer_store import Scan, get_many
from uring.integrations.application.base import Application
from uring.integrations.sql.fence_table import FenceTable
from uring.integrations.sql.item_backend import outbox_name
from uring.integrations.sql.item_changes import rows_to_add, rows_to_remove
from uring.integrations.sql.outbox_table import Row
from uring.integrations.sql.table_access import has_table
from uring.integrations.sql.timer_changes import rows_to_cancel, rows_to_set


class Stored(NamedTuple):
    """The part of a stored entry that a comparison needs."""

    id: str
    fingerprints: tuple[bytes, ...]
    """The fingerprints of the expectations that this entry meets."""
    is_active: bool = False
    """Whether the timer is running, retrying or given up."""
    recorded_run: str | None = None
    """The ID of the timer's current run, if an atomic job has already committed that run."""

    @property
    def version(self) -> int:
        """A number that changes if the entry is set, but not with the runs of a recurring timer."""
        return hash((self.id, self.fingerprints[:1], self.recorded_run))


@define
class Entries(ABC):
    """The entries of one declared set that has an ``expected`` function."""

    application: Application[Any]
    name: str
    """The set's name, without the environment's prefix."""
    using: str | None
    function: Callable[..., Any]
    in_client: Any
    """The client's Timers or Assignments object."""
    convert: Callable[[Any], Any]
    """Converts what the function yields, as the set's ``set`` or ``add`` converts its arguments."""

    @property
    @abstractmethod
    def title(self) -> str: ...

    @property
    @abstractmethod
    def outbox_name(self) -> str: ...

    @abstractmethod
    def fingerprint(self, name: str, value: Any) -> bytes:
        """Validate what the function has yielded, and return a hash of what is compared."""

    @abstractmethod
    def rows_to_store(self, name: str, value: Any) -> list[Row]: ...

    @abstractmethod
    def rows_to_remove(self, name: str) -> list[Row]: ...

    @abstractmethod
    def pages(self) -> Iterator[dict[str, Stored]]:
        """Yield all stored entries by name, a page at a time."""

    @abstractmethod
    def read(self, names: Collection[str]) -> dict[str, Stored]:
        """Return those of the entries that exist."""

    def _scan(self, prefix: str) -> Iterator[Mapping[str, HasValue]]:
        after: str | None = ""
        while after is not None:
            [page] = self._ask(lambda store, after=after: store.scan([Scan(prefix, after)]))
            yield page.items
            after = page.end

    def _get(self, prefix: str, names: Collection[str]) -> Mapping[str, HasValue]:
        found: Mapping[str, HasValue] = self._ask(lambda it: get_many(it, prefix, list(names)))
        return found

    def _ask(self, request: Callable[..., Any]) -> Any:
        context = self.application.context

        async def ask() -> Any:
            return await request(ClientStore(context.calls, context.runtime))

        return self.application.backend.wait(ask())


class TimerEntries(Entries):
    @property
    def title(self) -> str:
        return f"the timers {self.name!r}"

    @property
    def outbox_name(self) -> str:
        return str(self.in_client.name)

    @property
    def _keys(self) -> timers.Keys:
        return timers.Keys(self.outbox_name)

    def fingerprint(self, name: str, value: Any) -> bytes:
        if not isinstance(value, Mapping):
            raise TypeError(
                f"give the arguments of set(), such as {{'at': time}}, not {value!r:.100}"
            )
        now = job_time(self.application.context)
        change = prepare_change(now, name, self.convert(value), data_type_of(self.in_client))
        assert change.record is not None
        any_time, exact_time = _fingerprints(change.record)
        return any_time if value.get("at") is None else exact_time

    def rows_to_store(self, name: str, value: Any) -> list[Row]:
        return rows_to_set(self.in_client, name, {**self.convert(value), "replace": True})

    def rows_to_remove(self, name: str) -> list[Row]:
        return rows_to_cancel(self.in_client, name)

    def pages(self) -> Iterator[dict[str, Stored]]:
        prefix = self._keys.timer
        for page in self._scan(prefix):
            yield self._describe({key.removeprefix(prefix): item for key, item in page.items()})

    def read(self, names: Collection[str]) -> dict[str, Stored]:
        return self._describe(self._get(self._keys.timer, names))

    def _describe(self, items: Mapping[str, HasValue]) -> dict[str, Stored]:
        if not items:
            return {}
        records = {name: timers.Record.of(item) for name, item in items.items()}
        readable = {name: record for name, record in records.items() if record is not None}
        claims = {key for page in self._scan(self._keys.run) for key in page}
        recorded = self._recorded(readable)
        # A record that cannot be read meets no expectation.
        stored = dict.fromkeys(records, Stored("", ()))
        for name, record in readable.items():
            is_active = record.failed or record.past_attempts > 0 or self._keys.run + name in claims
            recorded_run = record.run_id if name in recorded else None
            stored[name] = Stored(record.id, _fingerprints(record), is_active, recorded_run)
        return stored

    def _recorded(self, records: Mapping[str, timers.Record]) -> set[str]:
        """Return the timers whose current run an atomic handler would skip."""
        application = self.application
        handlers = (job for job in application.registry.jobs if job.handles_timers(self.name))
        backend = application.database_of(next((job.using for job in handlers), self.using))
        prefix = self._keys.timer
        runs = {prefix + name: record.run_id for name, record in records.items()}
        with backend.connect() as connection:
            if not has_table(connection, connection.fence_table):
                return set()
            keys = FenceTable(backend, connection).recorded_among(runs)
        return {key.removeprefix(prefix) for key in keys}


class ItemEntries(Entries):
    @property
    def title(self) -> str:
        return f"the items {self.name!r}"

    @property
    def outbox_name(self) -> str:
        return outbox_name(self.in_client.name)

    @property
    def _keys(self) -> assignments.Keys:
        return assignments.Keys(self.in_client.name)

    def fingerprint(self, name: str, value: Any) -> bytes:
        check_item_name(name)
        data = data_type_of(self.in_client).to_json(self.convert(value))
        return _hash(_canonical(encode_item(data)))

    def rows_to_store(self, name: str, value: Any) -> list[Row]:
        return rows_to_add(self.in_client, name, self.convert(value))

    def rows_to_remove(self, name: str) -> list[Row]:
        return rows_to_remove(self.in_client, name)

    def pages(self) -> Iterator[dict[str, Stored]]:
        return map(self._describe, self._scan(self._keys.items))

    def read(self, names: Collection[str]) -> dict[str, Stored]:
        return self._describe(self._get("", list(map(self._keys.item, names))))

    def _describe(self, items: Mapping[str, HasValue]) -> dict[str, Stored]:
        keys = self._keys
        return {
            name: Stored("", (_hash(_canonical(item.value)),))
            for key, item in items.items()
            if (name := keys.name_in(key)) is not None
        }


def _fingerprints(record: timers.Record) -> tuple[bytes, bytes]:
    """Return the timer's fingerprint without its due time, and the one with it."""
    timetable = record.timetable
    zone = timetable.zone if timetable.cron else None
    fields = _canonical(record.data), record.concurrency_key, timetable.cron, timetable.every, zone
    return _hash(fields), _hash((fields, record.due))


def _canonical(text: str | bytes | msgspec.Raw) -> bytes | None:
    """Return JSON in a form that does not depend on spaces or the order of keys."""
    try:
        return msgspec.json.encode(msgspec.json.decode(text), order="sorted")
    except (msgspec.DecodeError, UnicodeError, RecursionError):
        return None


def _hash(value: object) -> bytes:
    return hashlib.blake2b(ascii(value).encode(), digest_size=16).digest()
