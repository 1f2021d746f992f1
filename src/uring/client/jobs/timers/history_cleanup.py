"""Deletes timer histories that have expired, and the oldest ones if a set has too many."""

from contextlib import suppress

from uring.client.calls.keys import KeyCalls
from uring.client.context import Context
from uring.client.errors import InvalidValue
from uring.client.jobs.time_travel import now_ms
from uring.client.jobs.timers.history import store_keep
from uring.client.jobs.timers.state import WorkerState
from uring.client.results import Item
from uring.client.transport.rest_operations import Operation
from uring.core.recipes.jobs.timer_history import NAMES_MAX, History
from uring.core.recipes.jobs.timers import TimerKeys
from uring.core.recipes.transactions import compare, delete_op, get_op
from uring.errors import NotFound
from uring.utils.runtime.base import Condition

BATCH = 60
"""The number of timers whose history is deleted in one transaction."""
CLEAN_SECONDS = 1.0
"""The minimum interval between cleanups, so that expired entries are deleted in batches."""
COUNT_SECONDS = 30.0
"""How often the size of a growing history is checked."""


async def delete_history(context: Context, keys: TimerKeys) -> None:
    """Turn off a timer set's history, and delete all of it.

    This function does not leave the deletion to a worker, because workers may be unable to start
    while the cluster is out of space.
    """
    await store_keep(context, keys, 0)
    now = now_ms(context)
    oldest: int | None = now
    while oldest is not None and oldest <= now:
        oldest = await delete_oldest(context.calls, keys, now + 1)


class HistoryCleanup:
    """Deletes old timer histories in the background.  Only the set's first worker does the work."""

    def __init__(self, state: WorkerState) -> None:
        self._state = state
        self._context = state.context
        self._session = state.session
        self._keys = state.keys
        self._keep = 0
        self._may_exist = False
        self._excess = 0
        self._counted_at = state.context.runtime.seconds()
        self._changed = Condition(state.context.runtime)

    def request(self) -> None:
        """Schedule a cleanup, because the timer set's ``keep`` option has changed."""
        self._keep = self._state.keep or 0
        self._may_exist = True
        self.wake()

    def wake(self) -> None:
        self._changed.notify()

    async def run(self) -> None:
        session = self._session
        while True:
            await self._changed.until(
                lambda: self._may_exist and session.key == min(session.keys, default=None)
            )
            await session.tried(self._clean(self._keep))

    async def _clean(self, keep: int) -> None:
        session = self._session
        now = session.clock.now_ms()
        oldest = await delete_oldest(session.calls, self._keys, now - keep, self._excess)
        self._excess = max(0, self._excess - BATCH)
        self._may_exist = bool(self._keep or oldest is not None)
        left = ((now if oldest is None else oldest) + keep - now) / 1000
        if left < 0:
            return
        deadline = session.runtime.seconds() + max(left, CLEAN_SECONDS)
        while self._keep == keep and not self._excess:
            await self._check_size()
            if self._excess or (left := deadline - session.runtime.seconds()) <= 0:
                return
            await self._changed.until(lambda: self._keep != keep, min(left, COUNT_SECONDS))

    async def _check_size(self) -> None:
        now = self._context.runtime.seconds()
        if self._state.has_added_history and now >= self._counted_at + COUNT_SECONDS:
            self._state.has_added_history = False
            self._counted_at = now
            self._excess = max(
                0, await count_histories(self._context, self._state.name) - NAMES_MAX
            )


async def count_histories(context: Context, name: str) -> int:
    """Return how many timers in the set have a history, or 0 if there is no such set."""
    with suppress(NotFound):
        answer = await context.transport.ask(Operation("GetTimers", {"name": name}))
        return int(answer.expect(200).data["histories"])
    return 0


async def delete_oldest(
    calls: KeyCalls, keys: TimerKeys, before: int, at_least: int = 0
) -> int | None:
    """Delete one batch of the oldest timer histories.

    The batch includes the histories whose last entry is older than ``before``, and the ``at_least``
    oldest histories in any case.  Returns the oldest time found in the expiry index, or None if the
    index is empty.
    """
    page = await calls.page(keys.expiry, None, BATCH)
    index = {item.key: _parse(keys, item) for item in page.items}
    chosen = [key for place, key in enumerate(index) if place < at_least or index[key][0] < before]
    if chosen:
        newest = max(index[key][0] for key in chosen)
        reads = [get_op(keys.history + name) for name in {index[key][1]: None for key in chosen}]
        found = (await calls.txn(then=reads, repeatable=True)).results
        old = [it for it in found if it and (History.of(it) or History()).time <= newest]
        is_same = [compare(each.key, "revision", each.revision) for each in old]
        await calls.txn(is_same, [delete_op(key) for key in (*chosen, *(it.key for it in old))])
    return min((time for time, _ in index.values()), default=None)


def _parse(keys: TimerKeys, item: Item) -> tuple[int, str]:
    with suppress(InvalidValue):
        return keys.parse_due(item.key, keys.expiry)
    return 0, ""
