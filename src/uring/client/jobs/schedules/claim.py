"""Claims a scheduled run, and updates the schedule's state in the same transaction.

Any request can be lost or delivered twice, so each transaction checks that the keys it depends on
have not changed.
"""

import os
from collections.abc import Callable

from attrs import define, field

from uring.client.jobs.batching import Operations, all_hold
from uring.client.jobs.schedules.session import ScheduleSession
from uring.client.jobs.schedules.writer import HAS_DETAILS, Written
from uring.client.leases.renewal import HeldLease
from uring.client.results import Item
from uring.core.recipes.jobs.schedules.history import history_key
from uring.core.recipes.jobs.schedules.keys import RUN, STATE
from uring.core.recipes.jobs.schedules.state import Attempt, PastAttempt, State, encode
from uring.core.recipes.transactions import compare, delete_op, put_op


def is_unchanged(name: str, read: Item | None) -> Operations:
    return [compare(STATE + name, "revision", 0 if read is None else read.revision)]


def put_state(name: str, state: State) -> Operations:
    return [put_op(STATE + name, encode(state))]


def put_history(name: str, state: State, attempt: Attempt) -> Operations:
    put = put_op(history_key(name, state.count), encode(attempt))
    return [put, HAS_DETAILS] if isinstance(attempt, PastAttempt) and attempt.traceback else [put]


@define(eq=False)
class ScheduleClaim:
    """This process's exclusive right to run the attempt in ``state.current``.

    The claim is represented by a key, which exists only during the attempt.
    """

    session: ScheduleSession
    name: str
    state: State
    lease: HeldLease
    is_stopping: Callable[[], bool] = lambda: False
    token: int = field(default=0, init=False)
    """The fencing token: the revision at which the claim was acquired."""

    @property
    def _key(self) -> str:
        return RUN + self.name

    @property
    def _is_own(self) -> Operations:
        return [compare(self._key, "revision", self.token)]

    async def acquire(self, read: Item | None, also: Operations, replaces: int = 0) -> bool:
        """Claim the run, provided that the stored state still matches ``read``.

        Returns False if another process got there first, or if the lease was lost.  To take over an
        existing claim, pass its revision as ``replaces``.
        """
        mark = os.urandom(8).hex()
        conditions = [*is_unchanged(self.name, read), compare(self._key, "revision", replaces)]
        changes = [*put_state(self.name, self.state), *also, put_op(self._key, mark, self.lease.id)]
        done = await self._write(conditions, changes, self.lease, has_key=False)
        if done is None:
            return False
        # If the key holds our unique value, an earlier try succeeded but its response was lost.
        found = done.found.get(self._key)
        self.token = found.revision if found and found.value == mark else done.revision
        return self.token > 0

    async def write(self, changes: Operations) -> None:
        """Apply ``changes``, provided that this process still holds the claim."""
        if not self.lease.is_outdated:
            await self._write(self._is_own, changes, self.lease, once=True)

    async def release(
        self,
        change: Callable[[State], State],
        also: Callable[[Item], Operations],
        needs_lease: bool = False,
    ) -> None:
        """Release the claim, and update the schedule's state with the function ``change``.

        If the state has changed since the claim, for example because the schedule was paused,
        ``change`` is called again with the new state.  The state is left alone if another attempt
        has started.

        ``also`` receives the stored state's Item, and returns further operations for the same
        transaction.
        """
        if self.lease.is_outdated:
            return  # in a new cluster, another claim can have the same token
        key = STATE + self.name
        own = self.state
        fence, lease = (self._is_own, self.lease) if needs_lease else ([], None)
        item: Item | None = Item(key, "", 0, self.token)
        state: State | None = own
        while item and state and (state.count, state.current) == (own.count, own.current):
            changes = [delete_op(self._key), *put_state(self.name, change(state)), *also(item)]
            done = await self._write([*fence, *is_unchanged(self.name, item)], changes, lease)
            if done is None or done.revision or not all_hold(fence, done.found):
                return
            item = done.found.get(key)
            state = State.of(item)
        await self._write(self._is_own, [delete_op(self._key)], self.lease)

    async def _write(
        self, conditions: Operations, changes: Operations, lease: HeldLease | None, **options: bool
    ) -> Written | None:
        return await self.session.writer.write_with_retries(
            self.name, conditions, changes, lease, self.is_stopping, **options
        )
