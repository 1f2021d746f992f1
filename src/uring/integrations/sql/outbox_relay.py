"""Relays outbox rows: applies each one to the cluster once and in order, and then deletes it.

Several processes can relay the same timer's row concurrently, and an older change must never
overwrite a newer one.  To ensure that, each timer maps to one of its set's 64 *guard* keys in the
cluster.  A relay first reads the guard key (or takes it from a cache), and then reads the outbox
row.  It applies the change only if the guard key is unchanged, and writes a receipt to that key in
the same transaction.  So if a relay with a newer row commits first, the slower relay is rejected,
and has to reread the row.

The timer's own key cannot serve as the guard, because it is deleted when the timer finishes or is
cancelled.  Relays hold no database lock while they wait for the cluster.
"""

import itertools
import math
from collections import defaultdict, deque
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import NamedTuple, Protocol, cast

from attrs import define, evolve, field

from uring.client import get_op
from uring.client.calls.keys import KeyCalls
from uring.client.jobs.time_travel import now_ms
from uring.client.jobs.timers.editing.changes import Changed, change_timers
from uring.client.jobs.timers.history import store_keep
from uring.core.recipes import assignments
from uring.core.recipes.jobs.timer_changes import TimerChange
from uring.core.recipes.quota_hints import Hint
from uring.errors import DiskFull
from uring.integrations.sql.change_series import Series
from uring.integrations.sql.divergence.detector import note_activity
from uring.integrations.sql.item_changes import change_items
from uring.integrations.sql.outbox_guards import (
    Guard,
    Keys,
    KnownGuards,
    Receipt,
    guard_key,
    keys_of,
    read_guards,
)
from uring.integrations.sql.outbox_table import OutboxTable, Reservation, Row
from uring.utils.backoff import backoff_delay

_FIRST_PAUSE_SECONDS = 0.002
_PAUSE_SECONDS_MAX = 0.2


class Ask(Protocol):
    def __call__[T](self, request: Callable[[KeyCalls], Awaitable[T]], /) -> T:
        """Make a request to the cluster, and wait for its result."""


def by_set(reservations: Iterable[Reservation]) -> dict[str, list[Reservation]]:
    grouped = defaultdict(list)
    for reservation in reservations:
        grouped[reservation.timers].append(reservation)
    return grouped


class _Snapshot(NamedTuple):
    guards: dict[str, Guard]
    rows: dict[str, Row]
    """The reserved rows, and the rows that have a receipt in ``guards``, by digest.

    The rows must be read after the guards.
    """


@define
class Relay:
    """Applies outbox rows to the cluster, and deletes them from the table.

    The results accumulate in ``deleted``, ``applied`` and ``undecodable``, which remain accurate
    even if a method raises.
    """

    table: OutboxTable
    ask: Ask
    seconds: float
    """How long to keep retrying changes that conflict with other relays."""
    known_guards: KnownGuards = field(factory=KnownGuards)
    deadline: float = math.inf
    """The ``runtime.seconds()`` time after which the relay stops sending further changes."""
    deletes: bool = True
    """If False, applied rows stay in the table.  Their receipts tell a later relay to skip them."""
    deleted: int = field(default=0, init=False)
    applied: list[Row] = field(factory=list, init=False)
    """The rows that have reached the cluster, whether or not they could be deleted."""
    undecodable: list[Row] = field(factory=list, init=False)
    _database: str | None = field(default=None, init=False)

    def relay(self, timers: str, reservations: Collection[Reservation]) -> None:
        """Apply and delete the reserved rows of one timer set."""
        self._relay(keys_of(timers), {each.digest: each.change_id for each in reservations}, None)

    def reserve_and_relay(self, timers: str, digests: Collection[str], now: int) -> None:
        """Reserve and relay rows that were just committed, with as few round trips as possible.

        :param now: The commit time, in milliseconds.
        """
        keys = keys_of(timers)
        wanted = _guard_keys(keys, digests)
        try:
            guards = self.known_guards.recall(wanted) or self._read_guards(keys, wanted)
        except Exception:
            # Reserve the rows anyway, to record their commit time.  ``after`` delays are measured
            # from that time, so a cluster outage does not extend them.
            self.table.reserve(digests, now)
            raise
        reserved = self.table.reserve_and_read(digests, now, _named_digests(guards))
        self._database = reserved.identity
        rows = {row.digest: row for row in (*reserved.rows, *reserved.others)}
        waiting = {row.digest: row.change_id for row in reserved.rows}
        self._relay(keys, waiting, _Snapshot(guards, rows))

    @property
    def is_late(self) -> bool:
        return self.table.backend.context.runtime.seconds() > self.deadline

    def _relay(self, keys: Keys, reserved: Mapping[str, str], first: _Snapshot | None) -> None:
        try:
            self._retry_conflicts(keys, reserved, first or self._read(keys, reserved))
        except DiskFull:
            if not self._relay_from_jobs(keys, reserved):
                self._cancel_without_receipts(keys, reserved)
                raise

    def _relay_from_jobs(self, keys: Keys, reserved: Mapping[str, str]) -> bool:
        """Relay jobs' rows into the headroom, and return whether no refused row is left."""
        snapshot = self._read(keys, reserved)
        rows = _still_current(reserved, snapshot.rows)
        from_jobs = {row.digest: row.change_id for row in rows if _is_from_job(row)}
        if not from_jobs:
            return False
        with suppress(DiskFull):
            self._retry_conflicts(keys, from_jobs, snapshot, Hint.FROM_JOB)
            return len(from_jobs) == len(rows)
        return False

    def _retry_conflicts(
        self, keys: Keys, waiting: Mapping[str, str], snapshot: _Snapshot, hint: Hint | None = None
    ) -> None:
        backend = self.table.backend
        runtime = backend.context.runtime
        deadline = min(runtime.seconds() + self.seconds, self.deadline)
        for retries in itertools.count():
            waiting = {
                row.digest: row.change_id for row in self._try(keys, waiting, snapshot, hint)
            }
            if not waiting or runtime.seconds() > deadline:
                return
            pause = backoff_delay(retries, _FIRST_PAUSE_SECONDS, _PAUSE_SECONDS_MAX)
            backend.wait(runtime.sleep(runtime.uniform(0, pause)))
            snapshot = self._read(keys, waiting)

    def _try(
        self, keys: Keys, reserved: Mapping[str, str], snapshot: _Snapshot, hint: Hint | None
    ) -> list[Row]:
        """Try once to relay the rows, and return those rejected because their guard key changed."""
        guards, rows = snapshot
        hints = [get_op(hint.for_timers(keys.outbox))] if hint else []
        queues: dict[str, deque[tuple[Row, TimerChange]]] = defaultdict(deque)
        relayed_before = []
        for row in _still_current(reserved, rows):
            key = guard_key(keys, row.digest)
            if (change := guards[key].unrelayed(row)) is not None:
                queues[key].append((row, change))
            elif row.series is None:
                self.undecodable.append(row)
            else:
                relayed_before.append(row)
        self._delete(relayed_before, rows)
        self._store_keep(keys, (row for queue in queues.values() for row, _ in queue))
        refused = []
        while queues:
            # A cluster transaction can write each key only once, so each round applies at most one
            # row per guard key.
            changes = {}
            for key, queue in queues.items():
                row, change = queue.popleft()
                before = guards[key]
                if after := before.adding(self._receipt(row), rows, continues=bool(queue)):
                    guards[key] = after
                    conditions = before.is_unchanged
                    also = [after.store(), *hints]
                    changes[row] = evolve(change, conditions=conditions, also=also)
            applied = []
            for row, result in zip(changes, self._change(keys, [*changes.values()]), strict=True):
                key = guard_key(keys, row.digest)
                if result.is_applied:
                    applied.append(row)
                    self.known_guards.remember(guards[key], result.revision)
                else:
                    refused += [row, *(each for each, _ in queues.pop(key))]
            self._delete(applied, rows)
            if self.is_late:
                break
            queues = {key: queue for key, queue in queues.items() if queue}
        return refused

    def _delete(self, applied: Sequence[Row], rows: dict[str, Row]) -> None:
        """Delete the ``applied`` rows from the outbox table and from ``rows``.

        A guard keeps receipts only for rows that still exist, so its next write drops these rows'
        receipts.
        """
        self.applied += applied
        note_activity(self.table.backend, (row.set_name for row in applied))
        for digest in self.table.delete(applied) if applied and self.deletes else ():
            self.deleted += 1
            del rows[digest]

    def _cancel_without_receipts(self, keys: Keys, reserved: Mapping[str, str]) -> None:
        """Apply only the cancellations, because a full cluster accepts deletes but no other writes.

        Leave the rows in the outbox, to be relayed again once the cluster has space.  Until then,
        the guard keys cannot be updated, so a slow relay could still apply an older change and
        recreate a cancelled timer.
        """
        guards, rows = self._read(keys, reserved)
        changes = []
        for row in _still_current(reserved, rows):
            guard = guards[guard_key(keys, row.digest)]
            change = guard.unrelayed(row)
            if change is not None and (change.is_cancellation or change.resets):
                changes.append(TimerChange(change.name, None, conditions=guard.is_unchanged))
        self._change(keys, changes)

    def _read(self, keys: Keys, digests: Collection[str]) -> _Snapshot:
        guards = self._read_guards(keys, _guard_keys(keys, digests))
        rows = self.table.read(sorted({*digests, *_named_digests(guards)}))
        return _Snapshot(guards, {row.digest: row for row in rows})

    def _read_guards(self, keys: Keys, wanted: Collection[str]) -> dict[str, Guard]:
        guards = self.ask(partial(read_guards, keys, wanted))
        self.known_guards.check(guards.values())
        return guards

    def _receipt(self, row: Row) -> Receipt:
        series = cast("Series", row.series)
        self._database = self._database or self.table.identity()
        now = int(self.table.backend.context.runtime.wall_time() * 1000)
        return Receipt(row.digest, series.id, series.last_number, self._database, now)

    def _change(self, keys: Keys, changes: Sequence[TimerChange]) -> list[Changed]:
        if not changes:
            return []
        if isinstance(keys, assignments.AssignmentKeys):
            return self.ask(partial(change_items, keys=keys, changes=changes))
        now = now_ms(self.table.backend.context)
        return self.ask(partial(change_timers, keys=keys, changes=changes, now=now))

    def _store_keep(self, keys: Keys, rows: Iterable[Row]) -> None:
        if isinstance(keys, assignments.AssignmentKeys):
            return
        if (keep := next((row.keep for row in rows if row.keep is not None), None)) is not None:
            self.ask(lambda _: store_keep(self.table.backend.context, keys, keep))


def _is_from_job(row: Row) -> bool:
    series = row.series
    return series is not None and series.main.is_from_job


def _guard_keys(keys: Keys, digests: Iterable[str]) -> list[str]:
    return sorted({guard_key(keys, digest) for digest in digests})


def _named_digests(guards: Mapping[str, Guard]) -> list[str]:
    return sorted({receipt.digest for guard in guards.values() for receipt in guard.receipts})


def _still_current(reserved: Mapping[str, str], rows: Mapping[str, Row]) -> list[Row]:
    """Return the reserved rows that have not changed since they were reserved.

    A row that has changed is relayed by the process that committed the newer change.
    """
    return [row for row in rows.values() if reserved.get(row.digest) == row.change_id]
