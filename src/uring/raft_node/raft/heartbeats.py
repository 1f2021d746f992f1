"""Heartbeats, which stop followers from starting elections and carry the commit index.

See section 5.2 of the paper.
"""

from uring.raft_node.raft.messages import Heartbeat, HeartbeatResponse
from uring.raft_node.raft.state import State


def broadcast_heartbeat(state: State) -> None:
    """Send a heartbeat to every follower.  The responses also confirm pending reads."""
    context = state.reads.context()
    committed = state.log.committed
    for peer in state.peers:
        # Cap the commit index at the last index that the follower has acknowledged.  The follower's
        # later entries may differ from the leader's, so it must not commit them.
        commit = min(peer.match, committed)
        state.send(
            Heartbeat(to=peer.id, from_=state.id, term=state.term, commit=commit, context=context)
        )
        peer.sent_commit = commit


def on_heartbeat(state: State, message: Heartbeat) -> None:
    """Handle a heartbeat on a follower: advance the commit index and respond."""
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
