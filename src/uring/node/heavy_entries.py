"""Followers take turns at applying heavy entries.

A node answers nobody while it applies an entry, which takes up to a few tenths of a second.  If all
followers did that at the same time, the leader could commit nothing meanwhile.  So a follower that
nobody waits for gives up a heavy entry early, and begins it again when its turn has come.
"""

from __future__ import annotations

from collections.abc import Callable

from attrs import define, field

from uring.node.context import Context

TURN_ELECTIONS = 0.2
"""The length of a turn, in election time-outs.  The first turn is the leader's."""
BEHIND_ELECTIONS = 0.7
"""A follower does not wait if its state is older than this: it would soon refuse to serve."""


@define(eq=False)
class HeavyEntries:
    context: Context
    has_clients: Callable[[], bool]
    """Tells whether requests or watches wait for this node to apply entries."""
    is_current: Callable[[float], bool]
    """See :meth:`uring.node.requests.serving.ServingStatus.is_current`."""
    _turn: float | None = field(default=None, init=False)
    """When this node's turn begins; None unless it has given up one of the waiting entries."""

    @property
    def is_waiting(self) -> bool:
        """Whether this node has given up an entry, and must not begin it again yet."""
        turn = self._turn
        return turn is not None and self.context.clock.seconds() < turn and self._can_wait()

    def on_heavy_entry(self) -> bool:
        """Return whether the entry that is being applied must be given up."""
        context, raft = self.context, self.context.raft
        if raft.is_leader:
            # Otherwise, the clients of a follower would wait for the leader, and then for it.
            context.announce_commit()
        if self._turn is not None or not self._can_wait():
            return False
        # Two groups are enough, because each is a majority together with the leader.
        before = [each for each in raft.conf_state.voters if raft.leader_id != each < context.id]
        turns = 1 + len(before) % 2
        self._turn = context.clock.seconds() + turns * TURN_ELECTIONS * context.settings.election
        return True

    def caught_up(self) -> None:
        """Note that no entries wait."""
        self._turn = None

    def _can_wait(self) -> bool:
        is_follower = not self.context.raft.is_leader
        return is_follower and not self.has_clients() and self.is_current(BEHIND_ELECTIONS)
