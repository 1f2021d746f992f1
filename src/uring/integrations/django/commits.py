"""Changes in the cluster that wait for the commit of the transactions in which they were made."""

from __future__ import annotations

from collections.abc import Callable
from itertools import count
from typing import TypeVar

from attrs import define, field
from django.db import connections

T = TypeVar("T")


@define(eq=False)
class Change:
    """The hook that each of the open transactions calls after its commit."""

    apply: Callable[[], object]
    open_transactions: int
    number: int = field(factory=count().__next__)

    def __call__(self) -> None:
        self.open_transactions -= 1
        if not self.open_transactions:
            self.apply()


def after_commit(apply: Callable[[], T]) -> T | None:
    """Call ``apply`` when the transactions of this thread are committed, in all databases.

    Return its result if there is no transaction.
    """
    waiting = [
        each
        for each in connections.all(initialized_only=True)
        if each.in_atomic_block or (each.connection is not None and not each.autocommit)
    ]
    if not waiting:
        return apply()
    change = Change(apply, len(waiting))
    for each in waiting:
        each.on_commit(change)
    return None


def waiting_changes() -> list[Change]:
    """Return the changes that wait in this thread, and that no rollback has dropped, in order."""
    hooks = [
        hook
        for each in connections.all(initialized_only=True)
        for _, hook, _ in each.run_on_commit
        if isinstance(hook, Change)
    ]
    whole = {hook for hook in hooks if 0 < hook.open_transactions <= hooks.count(hook)}
    return sorted(whole, key=lambda change: change.number)
