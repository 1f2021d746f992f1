"""Reads the expected and the stored entries of a set.  An entry is a timer or an item."""

from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping, Sequence
from functools import partial
from typing import Any

from attrs import define

from uring.client import compare
from uring.client.internal import data_type_of, keep_of
from uring.client.jobs.store import ClientStore
from uring.client.jobs.time_travel import job_time
from uring.client.jobs.timers.editing.changes import Changed, change_timers
from uring.client.jobs.timers.history import store_keep
from uring.client.jobs.timers.timers import prepare_change
from uring.core.recipes import assignments
from uring.core.recipes.items import check_item_name, encode_item
from uring.core.recipes.jobs import timers
from uring.core.recipes.jobs.timer_changes import TimerChange
from uring.core.recipes.jobs.timer_store import Scan, Versioned, get_many
from uring.integrations.application.base import Application
from uring.integrations.application.reconciliation.rules import (
    ABSENT,
    Expectation,
    Stored,
    fingerprint,
    timer_fingerprint,
)
from uring.integrations.application.reconciliation.timer_states import (
    committing_among,
    read_claims,
    recorded_among,
    state_of,
    timers_with_calls,
)
from uring.integrations.sql.backend import Backend
from uring.integrations.sql.item_backend import outbox_name
from uring.integrations.sql.item_changes import change_items, rows_to_add
from uring.integrations.sql.outbox_table import Row
from uring.integrations.sql.timer_changes import rows_to_set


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

    @property
    def backend(self) -> Backend:
        backend: Backend = self.application.database_of(self.using)
        return backend

    def now(self) -> int:
        """Return the time by which timers fall due, in milliseconds."""
        return int(job_time(self.application.context) * 1000)

    @abstractmethod
    def expectation(self, name: str, value: Any) -> Expectation:
        """Validate what the function has yielded, and return what is compared."""

    @abstractmethod
    def rows_to_store(self, name: str, value: Any) -> list[Row]: ...

    @abstractmethod
    def pages(self) -> Iterator[dict[str, Stored]]:
        """Yield all stored entries by name, a page at a time, without setting ``has_call``."""

    @abstractmethod
    def read(self, names: Collection[str]) -> dict[str, Stored]:
        """Return an entry for each name, even if it is absent."""

    @abstractmethod
    def is_unchanged(self, name: str, stored: Stored) -> list[dict[str, Any]]:
        """Return the transaction conditions that hold while an entry is as it was read."""

    @abstractmethod
    def change(self, changes: Sequence[TimerChange]) -> list[Changed]:
        """Apply those of the changes to the cluster whose conditions hold."""

    def committing(self, entries: Mapping[str, Stored]) -> set[str]:
        """Return the entries whose job has committed since they were read, or can still do so."""
        return set()

    def ask[T](self, request: Callable[[ClientStore], Awaitable[T]]) -> T:
        context = self.application.context

        async def ask() -> T:
            return await request(ClientStore(context.calls, context.runtime))

        return self.backend.wait(ask())

    def _scan(self, prefix: str) -> Iterator[Mapping[str, Versioned]]:
        after: str | None = ""
        while after is not None:
            [page] = self.ask(partial(ClientStore.scan, scans=[Scan(prefix, after)]))
            yield page.items
            after = page.end

    def _get(self, prefix: str, names: Collection[str]) -> Mapping[str, Versioned]:
        return self.ask(lambda store: get_many(store, prefix, list(names)))


class TimerEntries(Entries):
    @property
    def title(self) -> str:
        return f"the timers {self.name!r}"

    @property
    def outbox_name(self) -> str:
        return str(self.in_client.name)

    @property
    def _keys(self) -> timers.TimerKeys:
        return timers.TimerKeys(self.outbox_name)

    def expectation(self, name: str, value: Any) -> Expectation:
        if not isinstance(value, Mapping):
            raise TypeError(
                f"give the arguments of set(), such as {{'at': time}}, not {value!r:.100}"
            )
        now = job_time(self.application.context)
        change = prepare_change(now, name, self.convert(value), data_type_of(self.in_client))
        record = change.record
        assert record is not None
        due = None if value.get("at") is None else record.due
        return Expectation(timer_fingerprint(record), due, record.is_recurring)

    def rows_to_store(self, name: str, value: Any) -> list[Row]:
        return rows_to_set(self.in_client, name, {**self.convert(value), "replace": True})

    def pages(self) -> Iterator[dict[str, Stored]]:
        prefix = self._keys.timer
        for page in self._scan(prefix):
            items = {key.removeprefix(prefix): item for key, item in page.items()}
            yield self._describe(items, items.keys())

    def read(self, names: Collection[str]) -> dict[str, Stored]:
        if not names:
            return {}
        stored = self._describe(self._get(self._keys.timer, names), names)
        records = {name: each.record for name, each in stored.items()}
        for name in self.ask(lambda store: timers_with_calls(store, self.outbox_name, records)):
            stored[name] = stored[name]._replace(has_call=True)
        return stored

    def is_unchanged(self, name: str, stored: Stored) -> list[dict[str, Any]]:
        keys = self._keys
        return [
            compare(keys.timer + name, "revision", stored.revision),
            compare(keys.run + name, "revision", stored.claim_revision),
        ]

    def change(self, changes: Sequence[TimerChange]) -> list[Changed]:
        async def change(store: ClientStore) -> list[Changed]:
            await store_keep(self.application.context, self._keys, keep_of(self.in_client))
            return await change_timers(store.calls, self._keys, changes, self.now())

        return self.ask(change)

    def committing(self, entries: Mapping[str, Stored]) -> set[str]:
        attempted = {
            name: each.record
            for name, each in entries.items()
            if each.record
            and (each.record.attempts or each.claim_revision)
            and not each.is_recorded
        }
        return self._select_by_run(committing_among, attempted)

    def _describe(
        self, items: Mapping[str, Versioned], names: Collection[str]
    ) -> dict[str, Stored]:
        records = {name: it for name, item in items.items() if (it := timers.Record.of(item))}
        claims = self.ask(lambda store: read_claims(store.calls, self._keys))
        recorded = self._select_by_run(recorded_among, records)
        stored = {}
        for name in names:
            record = records.get(name)
            claim = claims.get(name)
            stored[name] = Stored(
                state=state_of(record, claim),
                # A record that cannot be read meets no expectation.
                fingerprint=timer_fingerprint(record) if record else b"",
                revision=items[name].revision if name in items else 0,
                record=record,
                claim_revision=claim.revision if claim else 0,
                is_recorded=name in recorded,
            )
        return stored

    def _select_by_run(
        self,
        select: Callable[[Backend, Mapping[str, str]], set[str]],
        records: Mapping[str, timers.Record],
    ) -> set[str]:
        """Return the timers whose current run ``select`` finds in the handler's database."""
        if not records:
            return set()
        application = self.application
        handlers = (job for job in application.registry.jobs if job.handles_timers(self.name))
        backend = application.database_of(next((job.using for job in handlers), self.using))
        prefix = self._keys.timer
        runs = {prefix + name: record.run_id for name, record in records.items()}
        return {key.removeprefix(prefix) for key in select(backend, runs)}


class ItemEntries(Entries):
    @property
    def title(self) -> str:
        return f"the items {self.name!r}"

    @property
    def outbox_name(self) -> str:
        return outbox_name(self.in_client.name)

    @property
    def _keys(self) -> assignments.AssignmentKeys:
        return assignments.AssignmentKeys(self.in_client.name)

    def expectation(self, name: str, value: Any) -> Expectation:
        check_item_name(name)
        data = data_type_of(self.in_client).to_json(self.convert(value))
        return Expectation(fingerprint(encode_item(data)))

    def rows_to_store(self, name: str, value: Any) -> list[Row]:
        return rows_to_add(self.in_client, name, self.convert(value))

    def pages(self) -> Iterator[dict[str, Stored]]:
        return map(self._describe, self._scan(self._keys.items))

    def read(self, names: Collection[str]) -> dict[str, Stored]:
        items = self._get("", list(map(self._keys.item, names)))
        return dict.fromkeys(names, ABSENT) | self._describe(items)

    def is_unchanged(self, name: str, stored: Stored) -> list[dict[str, Any]]:
        return [compare(self._keys.item(name), "revision", stored.revision)]

    def change(self, changes: Sequence[TimerChange]) -> list[Changed]:
        return self.ask(lambda store: change_items(store.calls, self._keys, changes))

    def _describe(self, items: Mapping[str, Versioned]) -> dict[str, Stored]:
        keys = self._keys
        return {
            name: Stored(fingerprint=fingerprint(item.value), revision=item.revision)
            for key, item in items.items()
            if (name := keys.name_in(key)) is not None
        }
