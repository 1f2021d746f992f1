"""Linearizable reads with the ReadIndex protocol (thesis 6.4).

The leader notes its commit index, and then confirms with a round of heartbeats that it is still the
leader.  The read is served once the state machine has applied that index.
"""

from msgspec.structs import replace

from uring.raft_node.raft.heartbeats import broadcast_heartbeat
from uring.raft_node.raft.messages import HeartbeatResponse, ReadIndex, ReadIndexResponse
from uring.raft_node.raft.read_queue import ReadState
from uring.raft_node.raft.state import State
from uring.raft_node.raft.types import NOBODY


def on_read_as_leader(state: State, request: ReadIndex) -> None:
    """Respond with the commit index, once a quorum confirms that this node is still the leader."""
    # Defer the read until the leader has committed an entry in its own term.  Until then, its
    # commit index may be too low, so the read could be stale.  That is true even in a single-node
    # cluster, because a restart can lose the latest commit index.
    if not state.committed_in_term():
        state.early_reads.append(request)
        return
    if state.settings.read_only_lease or state.config.voters == {state.id}:
        _respond(state, request, state.log.committed)
        return
    state.reads.add(state.id, request, state.log.committed)
    broadcast_heartbeat(state)


def release_early_reads(state: State) -> None:
    """Process the reads that were deferred until the leader's first commit in its term."""
    if state.early_reads and state.committed_in_term():
        early, state.early_reads = state.early_reads, []
        for request in early:
            on_read_as_leader(state, request)


def on_read_as_follower(state: State, request: ReadIndex) -> None:
    """Forward a read to the leader.  If no leader is known, drop it and let the client retry."""
    if state.leader != NOBODY:
        state.send(replace(request, to=state.leader))


def on_read_response(state: State, message: ReadIndexResponse) -> None:
    """On a follower, queue the leader's response to a read, so that the next Ready has it."""
    state.read_states.append(ReadState(message.index, message.context))


def on_read_confirmed(state: State, message: HeartbeatResponse) -> None:
    """Handle a heartbeat response by releasing the reads that a majority has confirmed."""
    for request, index in state.reads.acknowledge(message.from_, message.context, state.config):
        _respond(state, request, index)


def _respond(state: State, request: ReadIndex, index: int) -> None:
    if request.from_ in (NOBODY, state.id):
        state.read_states.append(ReadState(index, request.context))
        return
    state.send(
        ReadIndexResponse(
            to=request.from_,
            from_=state.id,
            term=state.term,
            index=index,
            context=request.context,
        )
    )
