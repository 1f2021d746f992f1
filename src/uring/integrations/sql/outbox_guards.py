"""Guard keys, which keep relayed changes in order and prevent duplicates.

Each timer set has 64 *guard* keys in the cluster, and each timer maps to one of them.  A relay
reads the guard and then the outbox row, and applies the row only if the guard is still unchanged.

The cluster transaction that applies a row also stores a *receipt* for it in the guard.  If the
relay crashes before it deletes the row, the receipt stops other relays from applying the row again,
even if the timer has finished by then.  Once the row is deleted, the next write to the guard drops
the receipt.
"""

from collections.abc import Collection, Iterable, Mapping
from typing import Any, Self

from attrs import evolve, frozen

from uring.client import Item, compare, put_op
from uring.client.calls.keys import KeyCalls, tries_of
from uring.core.recipes import assignments
from uring.core.recipes.jobs import timers
from uring.core.recipes.jobs.timer_changes import TimerChange
from uring.core.recipes.stored_json import Stored
from uring.integrations.sql.item_backend import item_set_name
from uring.integrations.sql.outbox_table import Row

type Keys = timers.TimerKeys | assignments.AssignmentKeys
GUARDS = 64
"""The number of guard keys per timer set.  This must not change between releases."""
RECEIPTS_MAX = 100
"""The maximum number of receipts in one guard key."""
FOREIGN_RECEIPT_MS = 7 * 86_400_000
"""How long a guard keeps the receipts for another database's outbox rows, in milliseconds.

A receipt is normally dropped once its row is deleted.  A relay cannot see the rows of another
database, so it drops their receipts by age instead.
"""
KNOWN_GUARDS_MAX = 1024
CONFIRMATIONS = 8
"""After a stale entry is found, the cache is bypassed until this many reads in a row match it."""


class Receipt(Stored, frozen=True, array_like=True):
    """Records that an outbox row's changes were applied, up to and including step ``number``."""

    digest: str
    series: str
    number: int
    database: str
    time: int

    def is_for(self, row: Row | None) -> bool:
        if row is None or row.digest != self.digest:
            return False
        return row.series_id == self.series


class _Value(Stored, frozen=True):
    receipts: tuple[Receipt, ...]
    continues: bool = False


@frozen
class Guard:
    key: str
    is_unchanged: tuple[dict[str, Any], ...]
    """Transaction conditions that hold as long as no other process writes to the key."""
    receipts: tuple[Receipt, ...] = ()
    continues: bool = False
    """True if the relay that last wrote this key may have more rows queued to apply."""

    @classmethod
    def of(cls, key: str, item: Item | None) -> Self:
        if item is None:
            return cls(key, (compare(key, "revision", 0),))
        # The key may hold only a plain token.  Treat that as a guard with no receipts,
        # whose writer may still have more rows to apply.
        value = _Value.of(item) or _Value((), continues=True)
        is_unchanged = compare(key, "revision", item.revision)
        return cls(key, (is_unchanged,), value.receipts, value.continues)

    def unrelayed(self, row: Row) -> TimerChange | None:
        """Return the steps of ``row`` that have not been applied yet, combined into one change.

        Returns None if the receipts cover all steps, or if the row cannot be decoded.
        """
        numbers = [each.number for each in self.receipts if each.is_for(row)]
        return row.as_change(relayed=max(numbers, default=-1))

    def adding(self, new: Receipt, rows: Mapping[str, Row], continues: bool) -> Guard | None:
        """Return a copy of the guard with the receipt ``new`` added, or None if the guard is full.

        Receipts whose rows are not in ``rows`` are dropped, except for recent ones from other
        databases.

        :param rows: The outbox rows that the receipts refer to, by digest.  They must have been
            read after the guard, or a receipt that is still needed could be dropped.
        """
        needed = []
        foreign = []
        for each in self.receipts:
            if each.is_for(rows.get(each.digest)):
                if each.digest != new.digest:
                    needed.append(each)
            elif each.database != new.database and each.time > new.time - FOREIGN_RECEIPT_MS:
                foreign.append(each)
        if len(needed) >= RECEIPTS_MAX:
            return None
        receipts = (*foreign, *needed, new)[-RECEIPTS_MAX:]
        is_unchanged = compare(self.key, "value", _Value(receipts, continues).encode())
        return Guard(self.key, (is_unchanged,), receipts, continues)

    def store(self) -> dict[str, Any]:
        return put_op(self.key, _Value(self.receipts, self.continues).encode())

    def interrupt(self) -> dict[str, Any]:
        """Return an operation that rewrites the key with the same receipts.

        This changes the guard, so the cluster rejects any relay that read it earlier.
        """
        return evolve(self, continues=False).store()


def keys_of(name: str) -> Keys:
    """Return the cluster key layout of a timer set or assignment set, given its outbox name."""
    items = item_set_name(name)
    return timers.TimerKeys(name) if items is None else assignments.AssignmentKeys(items)


def guard_key(keys: Keys, digest: str) -> str:
    return f"{keys.outbox}{int(digest[:2], 16) % GUARDS:02}"


async def read_guards(keys: Keys, wanted: Collection[str], calls: KeyCalls) -> dict[str, Guard]:
    if len(wanted) == 1:
        items = [item for key in wanted if (item := await calls.get(key, detail=True))]
    else:
        items = [item async for item in calls.keys(keys.outbox)]
    found = {item.key: item for item in items}
    return {key: Guard.of(key, found.get(key)) for key in wanted}


async def refuse_older_relays(keys: Keys, digests: Iterable[str], calls: KeyCalls) -> None:
    """Rewrite these timers' guard keys, so that the cluster rejects any relay still in flight.

    Call this before a change that bypasses the outbox.  Otherwise, a slow relay could still apply a
    row that another relay has already applied and deleted, and so undo the change.
    """
    wanted = sorted({guard_key(keys, digest) for digest in digests})
    guards = list((await read_guards(keys, wanted, calls)).values())
    for each in tries_of(calls, "the outbox of the timers"):
        conditions = [condition for guard in guards for condition in guard.is_unchanged]
        if (await each.txn(conditions, [guard.interrupt() for guard in guards])).succeeded:
            return
        current = await read_guards(keys, [guard.key for guard in guards], each)
        # Another process changed at least one guard, and that change already blocks older relays.
        # So retry only the unchanged guards, and those whose writer may have more rows to apply.
        guards = [it for it in current.values() if it in guards or it.continues]
        if not guards:
            return


class KnownGuards:
    """A cache of the guard keys that this process wrote most recently, which saves reading them.

    A stale entry is safe, because the cluster rejects any transaction that is based on it.  But a
    rejected transaction costs more than a read, so the cache is bypassed while other processes are
    writing to the same guard keys.
    """

    def __init__(self) -> None:
        self._guards: dict[str, Guard] = {}
        self._missing_confirmations = 0

    def remember(self, guard: Guard, revision: int) -> None:
        """Cache ``guard``, which this process has just written at ``revision``."""
        if len(self._guards) >= KNOWN_GUARDS_MAX:
            self._guards.clear()
        # Check both the revision and the value, because neither is enough alone.
        # ``Guard.interrupt`` can rewrite the same value, and a cluster restored from a backup can
        # reuse a revision.
        conditions = (compare(guard.key, "revision", revision), *guard.is_unchanged)
        self._guards[guard.key] = evolve(guard, is_unchanged=conditions)

    def recall(self, keys: Collection[str]) -> dict[str, Guard] | None:
        """Return the cached guards for ``keys``, or None if they must be read from the cluster."""
        found = {key: guard for key in keys if (guard := self._guards.get(key)) is not None}
        return found if len(found) == len(keys) and self._missing_confirmations <= 0 else None

    def check(self, current: Iterable[Guard]) -> None:
        """Compare freshly read guards with the cache, to detect writes by other processes."""
        for guard in current:
            if (known := self._guards.pop(guard.key, None)) is None:
                continue
            if all(each in known.is_unchanged for each in guard.is_unchanged):
                self._missing_confirmations -= 1
            else:
                self._missing_confirmations = CONFIRMATIONS
