"""Stores in a timer's claim whether its job runs alone, so that a crash can be blamed on it."""

from __future__ import annotations

from msgspec.structs import replace

from uring.client.jobs.batching import Found, Step
from uring.client.jobs.timers.state import WorkerState
from uring.client.lease_renewal import HeldLease
from uring.client.transactions import compare, put_op
from uring.core.recipes.timers import ClaimInfo
from uring.utils.runtime.base import Condition


async def mark_claim(
    state: WorkerState, name: str, info: ClaimInfo, token: int, lease: HeldLease, is_alone: bool
) -> None:
    """Store ``is_alone`` in a timer's claim.  Give up if the claim or the lease is lost."""
    step = _Mark(state, name, replace(info, is_alone=is_alone).encode(), token, lease)
    state.exchange.add(step)
    await step.changed.until(lambda: step.has_ended)


class _Mark(Step):
    """The step that rewrites a claim to say whether its job is running alone.

    The step compares the claim's revision, so a delayed duplicate request cannot undo a later
    update.
    """

    def __init__(
        self, state: WorkerState, name: str, value: str, token: int, lease: HeldLease
    ) -> None:
        self.name = name
        self.characters = len(value)
        self.has_ended = False
        self.changed = Condition(state.context.runtime)
        self._session = state.session
        self._key = state.keys.run + name
        self._value = value
        self._token = token
        self._revision = token
        self._lease = lease

    def plan(self) -> bool:
        self.conditions = [compare(self._key, "revision", self._revision)]
        self.operations = [put_op(self._key, self._value)]
        return self._lease is self._session.lease

    def on_conflict(self, found: Found) -> bool:
        claim = found.get(self._key)
        if claim is None or claim.created != self._token or claim.value == self._value:
            return False
        self._revision = claim.revision
        return True

    def on_end(self) -> None:
        self.has_ended = True
        self.changed.notify()
