"""Repairs the stored access tokens if a client has overwritten them with an invalid value.

Cluster version 1 accepted such a write.  Nodes then keep using the previous tokens, which they
read from the change history.  Compaction would eventually delete that copy, so the leader writes
the previous tokens back.
"""

from collections.abc import Callable, Sequence

from attrs import define, field

from uring.core.auth.tokens import DAMAGED
from uring.core.engine.callbacks import Done
from uring.core.keyspace.commands import Txn
from uring.raft_node.context import Context


@define(eq=False)
class TokenRepair:
    context: Context
    submit: Callable[[Sequence[Txn], Done], None]
    _is_busy: bool = field(default=False, init=False)
    _reported: int = field(default=0, init=False)
    """The revision of the last invalid value that was logged, so that it is not logged again."""

    def tick(self, is_leading: bool) -> None:
        access = self.context.access
        log = self.context.log
        if not access.is_damaged:
            return
        if self._reported != access.revision:
            self._reported = access.revision
            if access.is_locked:
                log.error("nobody has access: {problem}", problem=DAMAGED)
            else:
                log.warn("a client overwrote the access tokens; the previous tokens remain valid")
        if is_leading and not (self._is_busy or access.is_locked):
            self._is_busy = True
            self.submit([access.repair()], self._done)

    def _done(self, results: object) -> None:
        self._is_busy = False  # If the proposal has failed, the next tick retries it.
