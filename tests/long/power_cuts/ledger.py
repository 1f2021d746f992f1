"""The transactions that were sent, and what the store must therefore have.

A transaction creates keys that no other one creates.  It can also overwrite and delete a few keys
of one acknowledged transaction, which no other one changes.  The result thus does not depend on the
order in which transactions with an unknown outcome are applied.  A value follows from its key and
its writer, so that the ledger needs only a byte for each key.
"""

import hashlib
from collections.abc import Iterator
from random import Random
from typing import Any

from attrs import define, field

from uring.client import delete_op, put_op

PREFIX = "power-cuts/"
VALUE_BYTES = 2000
KEYS = 100
"""The number of keys that a large transaction creates."""
CHANGED = 14
"""The number of older keys that a transaction overwrites, and also the number that it deletes."""
ABSENT, CREATED, OVERWRITTEN, WRONG = b"-coX"


def key_of(transaction: int, index: int) -> str:
    """Return a key at a random place, so that each flush overlaps all of LevelDB's tables."""
    name = f"{transaction}/{index}"
    return f"{PREFIX}{hashlib.shake_128(name.encode()).hexdigest(4)}/{name}"


def value_of(key: str, writer: int) -> str:
    return hashlib.shake_128(f"{writer} {key}".encode()).hexdigest(VALUE_BYTES // 2)


@define(eq=False)
class Transaction:
    number: int
    size: int
    changes: Transaction | None
    changed_by: Transaction | None = None
    is_acknowledged: bool = False
    found: bytearray = field(init=False)
    """The state in which each of its keys was read back."""

    def __attrs_post_init__(self) -> None:
        self.found = bytearray([ABSENT] * self.size)

    def operations(self) -> list[dict[str, Any]]:
        written = [key_of(self.number, index) for index in range(self.size)]
        deleted = []
        if self.changes:
            older = [key_of(self.changes.number, index) for index in range(2 * CHANGED)]
            written += older[:CHANGED]
            deleted = older[CHANGED:]
        puts = [put_op(key, value_of(key, self.number)) for key in written]
        return [*puts, *map(delete_op, deleted)]

    @property
    def is_applied(self) -> bool:
        return self.is_acknowledged or any(each != ABSENT for each in self.found)

    def expected(self) -> bytearray:
        states = bytearray([CREATED if self.is_applied else ABSENT] * self.size)
        if self.changed_by and self.changed_by.is_applied:
            states[: 2 * CHANGED] = [OVERWRITTEN] * CHANGED + [ABSENT] * CHANGED
        return states


@define(eq=False)
class Ledger:
    _random: Random
    transactions: list[Transaction] = field(factory=list, init=False)
    acknowledged_bytes: int = field(default=0, init=False)
    """The size of the values that acknowledged transactions have added."""
    _unchanged: list[Transaction] = field(factory=list, init=False)

    def begin(self, size: int, changes_older: bool) -> Transaction:
        older = None
        if changes_older and self._unchanged:
            older = self._unchanged.pop(self._random.randrange(len(self._unchanged)))
        transaction = Transaction(len(self.transactions), size, older)
        if older:
            older.changed_by = transaction
        self.transactions.append(transaction)
        return transaction

    def acknowledge(self, transaction: Transaction) -> None:
        transaction.is_acknowledged = True
        added = transaction.size - (CHANGED if transaction.changes else 0)
        self.acknowledged_bytes += added * VALUE_BYTES
        if transaction.size == KEYS:
            self._unchanged.append(transaction)

    def read_back(self, key: str, value: object) -> None:
        number, index = map(int, key.split("/")[-2:])
        transaction = self.transactions[number]
        changed_by = transaction.changed_by
        if value == value_of(key, number):
            transaction.found[index] = CREATED
        elif changed_by and value == value_of(key, changed_by.number):
            transaction.found[index] = OVERWRITTEN
        else:
            transaction.found[index] = WRONG

    def violations(self) -> Iterator[str]:
        """Yield each transaction whose keys are wrong, once all keys have been read back."""
        for each in self.transactions:
            if each.found != each.expected():
                kind = "acknowledged" if each.is_acknowledged else "unacknowledged"
                yield (
                    f"the keys of the {kind} transaction {each.number} are "
                    f"{each.found.decode()}, not {each.expected().decode()}"
                )
