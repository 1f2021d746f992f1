"""The budget of transactions while a member still runs the release with cluster version 1.

The state machine of that version has no budget.  So this node tries each transaction on its own
state, and does not propose one that exceeds the budget there.
"""

from __future__ import annotations

from attrs import define, field

from uring.core.keyspace.commands import Command, DeleteRange, Once, Txn, unwrapped
from uring.core.keyspace.limits import ONCE_RESULT_BYTES_MAX
from uring.errors import Conflict, Overloaded, TooLarge, Unavailable, UringError
from uring.raft_node.context import Context
from uring.raft_node.store.failures import StoreFailed

STEPS_EACH_TICK = 30_000
"""The work after which further transactions are refused until the next tick."""


@define(eq=False)
class BudgetCheck:
    context: Context
    _steps: int = field(default=0, init=False)

    def tick(self) -> None:
        self._steps = 0

    def refusal(self, command: Command) -> UringError | None:
        """Return why ``command`` must not be proposed, or None."""
        change = unwrapped(command)
        if isinstance(change, DeleteRange) and change.end:
            change = Txn((), (change,))
        if not isinstance(change, Txn):
            return None
        context = self.context
        machine = self.context.state_machine
        if self._steps > STEPS_EACH_TICK or context.installing:
            return Overloaded("this node has too many transactions to check; try again")
        before = machine.work.steps
        size = machine.work.size
        try:
            refused = machine.excess(context.directory.state.begin(), change)
        except StoreFailed as problem:  # the node stops with its next write
            return Unavailable(f"the state could not be read: {problem}")
        self._steps += machine.work.steps - before
        if refused is not None:
            return (Conflict if refused.code == Conflict.code else TooLarge)(refused.reason)
        if isinstance(command, Once) and machine.work.size - size > ONCE_RESULT_BYTES_MAX:
            # The result would be stored as one record, and displace those of other clients.
            return TooLarge(
                "until all members are upgraded, a request with an idempotency key can read or "
                f"replace only {ONCE_RESULT_BYTES_MAX >> 20} MiB; do it in parts"
            )
        return None
