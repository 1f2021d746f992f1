"""A requested change of the members or of the leader."""

from __future__ import annotations

from typing import Literal

from attrs import define, field
from twisted.internet.defer import Deferred

from uring.errors import Conflict
from uring.keyspace.commands import Call

Action = Literal["add", "add-learner", "remove", "remove-forced", "transfer"]
NEVER = float("-inf")


@define
class PendingChange:
    """A requested change that is not in force yet.  Times are seconds of the node's clock."""

    action: Action
    node_id: int
    address: str
    deadline: float
    call: Call | None = None
    asked_by: int = 0
    """The node that gets an error; 0 if a client of this node asked."""
    waiting: list[Deferred[None]] = field(factory=list)
    no_quorum_since: float | None = None
    """Since when a removal would leave too few live voters."""
    transfer_begun: bool = False
    """A second attempt at a transfer would block writes again."""
    proposed: float = NEVER
    """When it was last proposed or sent to the leader.  From then on it may take effect."""
    confirm: bool = False
    """Whether the leader must confirm it: an opposite change may be proposed and not applied."""

    def undoes(self, other: PendingChange) -> bool:
        kinds = {self.action.partition("-")[0], other.action.partition("-")[0]}
        return self.node_id == other.node_id and kinds == {"add", "remove"}

    def replaced(self) -> Conflict:
        return Conflict(f"a later request for node {self.node_id} replaced this one")
