"""Heartbeats (paper, 5.2): they keep the leader in office, and carry its commit index."""

from __future__ import annotations

from uring.raft_node.raft.messages import Heartbeat, HeartbeatResponse
from uring.raft_node.raft.state import State


def broadcast_heartbeat(state: State) -> None:
    """Send a heartbeat to every member, which also confirms the waiting reads."""
    context = state.reads.context()
    committed = state.log.committed
    for peer in state.peers:
        # Not past the matching index: later entries of the follower may differ from this log.
        commit = min(peer.match, committed)
        state.send(
            Heartbeat(to=peer.id, from_=state.id, term=state.term, commit=commit, context=context)
        )
        peer.sent_commit = commit


def on_heartbeat(state: State, message: Heartbeat) -> None:
    """As a follower: advance the commit index and respond."""
    state.log.commit_to(message.commit)
    state.send(
        HeartbeatResponse(
            to=message.from_,
            from_=state.id,
            term=state.term,
            context=message.context,
            committed=state.log.committed,
        )
    )
