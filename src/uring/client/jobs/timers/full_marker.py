"""The marker key by which a worker tells other workers that it cannot start more jobs."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from uring.client.jobs.timers.exchange import Found, Step
from uring.client.jobs.timers.state import WorkerState
from uring.client.transactions import delete_op, put_op

REFUSED_SECONDS = 30.0
"""How long a worker stops trying to store its marker key after the cluster ran out of space."""


class FullMarker(Step):
    """The step that stores or deletes the key that marks this worker as being at full capacity.

    The marker is only a hint, and usually shares a transaction with a claim or a release.  It is
    separate from the worker's registration key, because any change to a registration makes all
    workers scan for orphaned claims.
    """

    name = ""
    can_wait = True

    def __init__(self, state: WorkerState) -> None:
        self.is_wanted = False
        self.is_stored: bool | None = False
        """Whether the marker key exists, or None while the outcome of a request is unknown."""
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
        self.is_stored = self._stores  # the lease is gone, so there is no marker left to update
        return False

    def on_full_cluster(self) -> None:
        self._refused_until = self._state.session.runtime.seconds() + REFUSED_SECONDS
