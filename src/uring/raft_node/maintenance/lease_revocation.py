"""Delays the response to a lease revocation until all of the lease's keys are deleted.

The leader deletes a large lease's keys in several steps, but a client that has revoked a lease
expects its keys to be gone.
"""

from collections.abc import Callable, Sequence
from typing import Any

from attrs import define, field

from uring.core.engine.callbacks import Done, call_back
from uring.core.keyspace import leases
from uring.core.keyspace.commands import Lease
from uring.core.keyspace.state import Readable
from uring.errors import OutcomeUnknown


@define(eq=False)
class _Waiting:
    results: Sequence[Any]
    done: Done
    keys: int
    """The number of keys that remained when the deadline was last set."""
    deadline: float


@define(eq=False)
class LeaseRevocation:
    state: Readable
    seconds: Callable[[], float]
    timeout: float
    """The client gets OutcomeUnknown if no key is deleted for this many seconds."""
    _waiting: list[_Waiting] = field(factory=list, init=False)

    def after_last_key(self, done: Done) -> Done:
        """Wrap ``done``, so that it is called only once the revoked leases have no keys left."""

        def answer(results: Sequence[Any]) -> None:
            if keys := sum(map(self._keys_left, results)):
                self._waiting.append(_Waiting(results, done, keys, self.seconds() + self.timeout))
            else:
                done(results)

        return answer

    def _keys_left(self, result: Any) -> int:
        if type(result) is Lease and result.is_ending and result.revision:
            is_same = leases.load(self.state, result.id).is_ending
            return leases.count_keys(self.state, result.id) if is_same else 0
        return 0

    def tick(self, now: float) -> None:
        for each in list(self._waiting):
            keys = sum(map(self._keys_left, each.results))
            if keys and keys < each.keys:
                each.keys = keys
                each.deadline = now + self.timeout
            elif not keys or each.deadline <= now:
                self._waiting.remove(each)
                self._answer(each, self._keys_left)

    def stop(self) -> None:
        """Complete all waiting requests without reading the state, as the store may have failed."""
        waiting, self._waiting = self._waiting, []
        for each in waiting:
            self._answer(each, lambda result: type(result) is Lease and result.is_ending)

    def _answer(self, waiting: _Waiting, has_keys: Callable[[Any], int]) -> None:
        unknown = OutcomeUnknown("the lease was revoked, but some of its keys are not deleted yet")
        call_back(waiting.done, [unknown if has_keys(each) else each for each in waiting.results])
