"""Claims a scheduled run, and updates the schedule's state in the same transaction."""

from __future__ import annotations

import os
from collections.abc import Callable

from attrs import define, field

from uring.client.jobs.claim import BatchingSession, Claim, Operations, Records
from uring.client.lease_renewal import HeldLease
from uring.client.results import Item
from uring.client.transactions import compare, delete_op, put_op
from uring.core.recipes.schedules.history import history_key
from uring.core.recipes.schedules.keys import RUN, STATE
from uring.core.recipes.schedules.state import Attempt, State, encode


def is_unchanged(name: str, read: Item | None) -> Operations:
    return [compare(STATE + name, "revision", 0 if read is None else read.revision)]


def put_state(name: str, state: State) -> Operations:
    return [put_op(STATE + name, encode(state))]


def put_history(name: str, state: State, attempt: Attempt) -> Operations:
    return [put_op(history_key(name, state.count), encode(attempt))]


@define(eq=False)
class ScheduleClaim:
    """This process's claim on the attempt in ``state.current``."""

    session: BatchingSession
    name: str
    state: State
    lease: HeldLease
    is_stopping: Callable[[], bool] = lambda: False
    token: int = field(default=0, init=False)

    @property
    def _claim(self) -> Claim:
        return Claim(self.session, self.name, RUN + self.name, self.is_stopping)

    @property
    def _is_own(self) -> Operations:
        return [compare(RUN + self.name, "revision", self.token)]

    async def acquire(self, read: Item | None, also: Operations, replaces: int = 0) -> bool:
        """Claim the run, provided that the stored state still matches ``read``.

        Returns False if another process got there first.
        """
        name = self.name
        mark = os.urandom(8).hex()
        changes = [*put_state(name, self.state), *also]
        done = await self._claim.acquire(
            mark, is_unchanged(name, read), changes, self.lease, replaces=replaces
        )
        self.token = 0 if done is None else done.revision
        return self.token > 0

    async def write(self, changes: Operations) -> None:
        """Apply ``changes``, provided that this process still holds the claim."""
        if not self.lease.is_outdated:
            await self._claim.retry_txn(self._is_own, changes, self.lease, once=True)

    async def release(
        self,
        change: Callable[[State], State],
        also: Callable[[Item], Operations],
        needs_lease: bool = False,
    ) -> None:
        """Release the claim, and update the schedule's state with the function ``change``.

        The state is left alone if another attempt has started.

        ``also`` receives the stored state's Item, and returns further operations for the same
        transaction.
        """
        if self.lease.is_outdated:
            return  # in a new cluster, another claim can have the same token
        key = STATE + self.name
        own = self.state
        is_superseded = False

        def changes(records: Records) -> Operations | None:
            nonlocal is_superseded
            item = records[key]
            state = own if item is written else State.of(item)
            if not item or not state or (state.count, state.current) != (own.count, own.current):
                is_superseded = True
                return None
            return [*put_state(self.name, change(state)), *also(item)]

        written = Item(key, "", 0, self.token)
        fence, lease = (self._is_own, self.lease) if needs_lease else ([], None)
        await self._claim.release(fence, {key: written}, changes, lease)
        if is_superseded:
            await self._claim.retry_txn(self._is_own, [delete_op(RUN + self.name)], self.lease)
