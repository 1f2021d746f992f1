"""The key by which a worker tells the others that it has no free place."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from uring.client.jobs.timers.exchange import Found, Step
from uring.client.jobs.timers.state import WorkerState
from uring.client.transactions import delete_op, put_op

REFUSED_SECONDS = 30.0
"""How long the worker does without the key after a full cluster has refused it."""


class FullMarker(Step):
    """The key is only a hint, and usually changes in the transaction of a claim or a release.

    It is not part of the worker's own key, because each change of that makes workers look for
    orphans.
    """

    name = ""
    can_wait = True

    def __init__(self, state: WorkerState) -> None:
        self.is_wanted = False
        self.is_stored: bool | None = False
        """None while a request may or may not have been applied."""
        self._refused_until = 0.0
        self._state = state
        self._stores = False

    def plan(self) -> bool:
        state = self._state
        session = state.session
        if self._refused_until and session.runtime.seconds() < self._refused_until:
            self.is_wanted = False
        if self.is_wanted == self.is_stored or session.lease is None or not session.registered_at:
            return False
        key = state.keys.full_key(session.lease.id)
        self._stores = self.is_wanted
        self.is_stored = None
        self.characters = int(self.is_wanted)
        self.conditions = [state.registration_check]
        self.operations = [put_op(key, "", session.lease.id) if self.is_wanted else delete_op(key)]
        return True

    def on_success(self, revision: int, results: Sequence[Any]) -> None:
        self.is_stored = self._stores

    def on_conflict(self, found: Found) -> bool:
        self.is_stored = self._stores  # the lease is gone, and so is the key
        return False

    def on_full_cluster(self) -> None:
        self._refused_until = self._state.session.runtime.seconds() + REFUSED_SECONDS
