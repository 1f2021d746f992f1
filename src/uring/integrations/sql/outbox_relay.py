"""Applies outbox rows to the cluster, ensuring that a slow relay never undoes a newer change.

Each timer maps to one of its set's 64 fence keys.  A relay reads the fence key first, and the
outbox row second.  It then applies the change only if the fence key is unchanged, and writes that
key in the same transaction.  If a relay with a newer row commits first, the slower relay is
therefore rejected, and has to reread the row.

The timer's own key cannot serve as the fence, because it is deleted when the timer finishes or is
cancelled.  No database lock is held during requests to the cluster.
"""

from __future__ import annotations

import os
import random
from collections import defaultdict
from collections.abc import Awaitable, Callable, Collection, Iterable
from functools import partial
from itertools import count, zip_longest
from typing import Any, Protocol, TypeVar

from attrs import evolve, frozen

from uring.client.jobs.time_arguments import now_ms
from uring.client.jobs.timers.changes import TimerChange, change_timers
from uring.client.jobs.timers.history import store_keep
from uring.client.key_calls import KeyCalls
from uring.client.transactions import compare, put_op
from uring.integrations.sql.outbox_table import Claim, OutboxTable, Row
from uring.recipes.timers import Keys
from uring.runtime.base import monotonic

T = TypeVar("T")
FENCES = 64
"""The number of fence keys per timer set.  This must not change between releases."""
_FIRST_PAUSE_SECONDS, _PAUSE_SECONDS_MAX = 0.002, 0.2


class Ask(Protocol):
    def __call__(self, request: Callable[[KeyCalls], Awaitable[T]], /) -> T:
        """Make a request to the cluster, and wait for its result."""


def fence_key(keys: Keys, digest: str) -> str:
    return f"{keys.outbox}{int(digest[:2], 16) % FENCES:02}"


async def read_fences(keys: Keys, fences: Collection[str], calls: KeyCalls) -> dict[str, Any]:
    """Read the keys in ``fences``, and return conditions that hold while they are unchanged."""
    if len(fences) == 1:
        items = [item for key in fences if (item := await calls.look(key))]
    else:
        items = [item async for item in calls.keys(keys.outbox)]
    revisions = {item.key: item.revision for item in items}
    return {key: compare(key, "revision", revisions.get(key, 0)) for key in fences}


async def refuse_older_relays(keys: Keys, digests: Iterable[str], calls: KeyCalls) -> None:
    """Write to these timers' fence keys, so that any relay still in progress is rejected.

    Call this before changing a timer directly, without the outbox.
    """
    fences = sorted({fence_key(keys, digest) for digest in digests})
    await calls.txn(then=[put_op(key, "") for key in fences], repeatable=True)


def by_set(claims: Iterable[Claim]) -> dict[str, list[Claim]]:
    grouped = defaultdict(list)
    for claim in claims:
        grouped[claim.timers].append(claim)
    return grouped


@frozen
class Relay:
    table: OutboxTable
    ask: Ask
    seconds: float
    """How long to keep retrying changes that conflict with other relays."""

    def relay(self, timers: str, claims: Collection[Claim]) -> int:
        """Apply and delete the claimed rows of one timer set, and return how many were deleted."""
        keys, deadline, deleted = Keys(timers), monotonic() + self.seconds, 0
        backend, waiting = self.table.backend, {each.digest: each.change_id for each in claims}
        for tries in count():
            fences = {fence_key(keys, digest) for digest in waiting}
            conditions = self.ask(partial(read_fences, keys, fences))
            # A newer version of a row is left to the process that has committed it.
            rows = [row for row in self.table.read(waiting) if row.change_id == waiting[row.digest]]
            self._store_keep(keys, rows)
            done, refused = self._apply(keys, rows, conditions)
            deleted, waiting = deleted + done, {row.digest: row.change_id for row in refused}
            if not waiting or monotonic() > deadline:
                break
            pause = min(_FIRST_PAUSE_SECONDS * 2**tries, _PAUSE_SECONDS_MAX)
            backend.wait(backend.context.runtime.sleep(random.uniform(0, pause)))
        return deleted

    def _store_keep(self, keys: Keys, rows: Iterable[Row]) -> None:
        if (keep := next((row.keep for row in rows if row.keep is not None), None)) is not None:
            self.ask(lambda _: store_keep(self.table.backend.context, keys, keep))

    def _apply(
        self, keys: Keys, rows: Iterable[Row], conditions: dict[str, Any]
    ) -> tuple[int, list[Row]]:
        """Return the number of deleted rows, and the refused ones."""
        queues: dict[str, list[tuple[str, Row, TimerChange]]] = defaultdict(list)
        for row in rows:
            if (change := row.as_change()) is not None:
                fence = fence_key(keys, row.digest)
                queues[fence].append((fence, row, change))
        deleted, refused, token = 0, [], os.urandom(8).hex()
        # A transaction can write a key only once, so each round has one row for each fence.
        for heads in zip_longest(*queues.values()):
            refused += [row for fence, row, _ in filter(None, heads) if fence not in conditions]
            batch = [head for head in heads if head and head[0] in conditions]
            changes = [
                evolve(change, conditions=[conditions[fence]], also=[put_op(fence, token)])
                for fence, _, change in batch
            ]
            now = now_ms(self.table.backend.context)
            results = self.ask(partial(change_timers, keys=keys, changes=changes, now=now))
            applied = []
            for (fence, row, _), result in zip(batch, results, strict=True):
                if result.is_applied:
                    applied.append(row)
                    conditions[fence] = compare(fence, "value", token)
                else:
                    refused.append(row)
                    del conditions[fence]
            if applied:
                deleted += self.table.delete(applied)
        return deleted, refused
