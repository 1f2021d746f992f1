"""The fence keys of a timer set, which keep relayed changes in order and hold their receipts.

A relay stores a receipt in the same transaction as the change.  The receipt stays for as long as
the change's row exists, so the change is not applied again, even if its timer has finished.  The
next relay that writes to the fence drops the receipts whose rows are gone.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import Any, Self, TypeAlias

from attrs import evolve, frozen

from uring.client.jobs.timers.changes import TimerChange
from uring.client.key_calls import KeyCalls
from uring.client.results import Item
from uring.client.transactions import compare, put_op
from uring.core.recipes import assignments, timers
from uring.core.recipes.stored_json import Stored
from uring.integrations.sql.item_backend import item_set_name
from uring.integrations.sql.outbox_table import Row

Keys: TypeAlias = timers.Keys | assignments.Keys
FENCES = 64
"""The number of fence keys per timer set.  This must not change between releases."""
RECEIPTS_MAX = 100
"""The number of receipts in one fence key."""
FOREIGN_RECEIPT_MS = 7 * 86_400_000
"""How long a relay keeps the receipts of other databases, whose rows it cannot see."""


class Receipt(Stored, frozen=True, array_like=True):
    """The proof that a row's series of changes was applied up to the step ``number``."""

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
class Fence:
    key: str
    is_unchanged: tuple[dict[str, Any], ...]
    """The conditions that nobody else has written to the key since."""
    receipts: tuple[Receipt, ...] = ()
    continues: bool = False
    """Whether its last writer may apply more rows without reading them again."""

    @classmethod
    def of(cls, key: str, item: Item | None) -> Self:
        if item is None:
            return cls(key, (compare(key, "revision", 0),))
        value = _Value.of(item) or _Value((), continues=True)  # 0.5 stores only a token
        is_unchanged = compare(key, "revision", item.revision)
        return cls(key, (is_unchanged,), value.receipts, value.continues)

    def unrelayed(self, row: Row) -> TimerChange | None:
        """Return the part of ``row`` that has no receipt.  None if there is none to decode."""
        numbers = [each.number for each in self.receipts if each.is_for(row)]
        return row.as_change(relayed=max(numbers, default=-1))

    def adding(self, new: Receipt, rows: Mapping[str, Row], continues: bool) -> Fence | None:
        """Return the fence with a further receipt, or None if there is no room for it.

        ``rows`` are the rows with the receipts' digests, and must have been read after the fence.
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
        return Fence(self.key, (is_unchanged,), receipts, continues)

    def store(self) -> dict[str, Any]:
        return put_op(self.key, _Value(self.receipts, self.continues).encode())

    def interrupt(self) -> dict[str, Any]:
        """Return an operation that rejects all relays in progress, and keeps the receipts."""
        return evolve(self, continues=False).store()


def keys_of(name: str) -> Keys:
    """Return the keys of the set of timers or items that has this name in outbox rows."""
    items = item_set_name(name)
    return timers.Keys(name) if items is None else assignments.Keys(items)


def fence_key(keys: Keys, digest: str) -> str:
    return f"{keys.outbox}{int(digest[:2], 16) % FENCES:02}"


async def read_fences(keys: Keys, wanted: Collection[str], calls: KeyCalls) -> dict[str, Fence]:
    if len(wanted) == 1:
        items = [item for key in wanted if (item := await calls.look(key))]
    else:
        items = [item async for item in calls.keys(keys.outbox)]
    found = {item.key: item for item in items}
    return {key: Fence.of(key, found.get(key)) for key in wanted}


async def refuse_older_relays(keys: Keys, digests: Iterable[str], calls: KeyCalls) -> None:
    """Ensure that these timers' fence keys change, so that any relay in progress is rejected.

    Call this before changing a timer directly.  A relay of 0.5 neither reads nor writes receipts,
    so a row that has left the outbox could otherwise be applied once more.
    """
    wanted = sorted({fence_key(keys, digest) for digest in digests})
    fences = list((await read_fences(keys, wanted, calls)).values())
    for each in calls._tries("the outbox of the timers"):
        conditions = [condition for fence in fences for condition in fence.is_unchanged]
        if (await each.txn(conditions, [fence.interrupt() for fence in fences])).succeeded:
            return
        current = await read_fences(keys, [fence.key for fence in fences], each)
        # Another writer has done the work, unless it is a relay that has more rows to apply.
        fences = [it for it in current.values() if it in fences or it.continues]
        if not fences:
            return
