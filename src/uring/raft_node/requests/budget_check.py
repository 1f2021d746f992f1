"""Enforces the work budget of transactions while the cluster version is still 1.

In cluster version 1, the state machine does not limit a transaction's work.  This node therefore
dry-runs each transaction against its own state, and refuses to propose it if it exceeds the budget.
"""

from __future__ import annotations

from attrs import define, field

from uring.core.keyspace.commands import Command, DeleteRange, Once, Txn, unwrapped
from uring.core.keyspace.limits import ONCE_RESULT_BYTES_MAX
from uring.errors import Conflict, Overloaded, TooLarge, Unavailable, UringError
from uring.raft_node.context import Context
from uring.raft_node.store.failures import StoreFailed

STEPS_EACH_TICK = 30_000
"""The maximum work that dry runs of transactions may do per tick, in state machine steps.

Once it is used up, further transactions are refused until the next tick.
"""


@define(eq=False)
class BudgetCheck:
    context: Context
    _steps: int = field(default=0, init=False)

    def tick(self) -> None:
        self._steps = 0

    def refusal(self, command: Command) -> UringError | None:
        """Return an error if ``command`` must not be proposed, and otherwise None."""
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
        # Fail only this command.  The node will stop when it next writes to the failed store.
        except StoreFailed as problem:
            return Unavailable(f"the state could not be read: {problem}")
        self._steps += machine.work.steps - before
        if refused is not None:
            return (Conflict if refused.code == Conflict.code else TooLarge)(refused.reason)
        if isinstance(command, Once) and machine.work.size - size > ONCE_RESULT_BYTES_MAX:
            # A command with an idempotency key has its result stored, to answer retries.  Refuse a
            # large result, because it would evict other clients' stored results.
            return TooLarge(
                "until all members are upgraded, a request with an idempotency key can read or "
                f"replace only {ONCE_RESULT_BYTES_MAX >> 20} MiB; do it in parts"
            )
        return None
