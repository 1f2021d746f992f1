"""The marker key by which a worker says that it is full, and which timers wait for a limit."""

from collections.abc import Sequence
from typing import Any

from uring.client.jobs.batching import Found, Step
from uring.client.jobs.timers.state import WorkerState
from uring.core.recipes.jobs.timer_limits import Capacity
from uring.core.recipes.transactions import delete_op, put_op

REFUSED_SECONDS = 30.0
"""How long a worker stops trying to store its marker key after the cluster ran out of space."""


class FullMarker(Step):
    """The step that stores or deletes the key that describes this worker's :class:`Capacity`.

    The marker is only a hint, and usually shares a transaction with a claim or a release.  It is
    separate from the worker's registration key, because any change to a registration makes all
    workers scan for orphaned claims.
    """

    name = ""
    can_wait = True

    def __init__(self, state: WorkerState) -> None:
        self.wanted: Capacity | None = None
        """The value that the marker should have, or None if there should be no marker."""
        self._sent: Capacity | None = None
        self._is_confirmed = True
        self._refused_until = 0.0
        self._state = state

    def note_deleted(self) -> None:
        self._sent = None
        self._is_confirmed = True

    def plan(self) -> bool:
        state = self._state
        session = state.session
        if self._refused_until and session.runtime.seconds() < self._refused_until:
            self.wanted = None
        is_current = self._is_confirmed and self.wanted == self._sent
        if is_current or session.lease is None or not session.registered_at:
            return False
        key = state.keys.full_key(session.lease.id)
        self._sent = self.wanted
        self._is_confirmed = False
        self.conditions = [state.registration_check]
        if self.wanted is None:
            self.characters = 0
            self.operations = [delete_op(key)]
        else:
            value = self.wanted.as_value()
            self.characters = len(key) + len(value)
            self.operations = [put_op(key, value, session.lease.id)]
        return True

    def on_success(self, revision: int, results: Sequence[Any]) -> None:
        self._is_confirmed = True

    def on_conflict(self, found: Found) -> bool:
        self._is_confirmed = True  # the lease is gone, so there is no marker left to update
        return False

    def on_full_cluster(self) -> None:
        self._refused_until = self._state.session.runtime.seconds() + REFUSED_SECONDS
