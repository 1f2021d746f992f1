"""Linearizable reads, which a round of heartbeats confirms (thesis 6.4)."""

from __future__ import annotations

from msgspec.structs import replace

from uring.raft_node.raft.heartbeats import broadcast_heartbeat
from uring.raft_node.raft.messages import HeartbeatResponse, ReadIndex, ReadIndexResponse
from uring.raft_node.raft.read_queue import ReadState
from uring.raft_node.raft.state import State
from uring.raft_node.raft.types import NOBODY


def on_read_as_leader(state: State, request: ReadIndex) -> None:
    """Respond with the commit index when a quorum has confirmed that this node still leads."""
    # This check comes before the shortcut for a single voter: after a restart, its commit index can
    # be behind that of earlier responses, until the first commit of the new term.
    if not state.committed_in_term():
        state.early_reads.append(request)
        return
    if state.settings.read_only_lease or state.config.voters == {state.id}:
        _respond(state, request, state.log.committed)
        return
    state.reads.add(state.id, request, state.log.committed)
    broadcast_heartbeat(state)


def release_early_reads(state: State) -> None:
    """Process the reads that came before the first commit of the term."""
    if state.early_reads and state.committed_in_term():
        early, state.early_reads = state.early_reads, []
        for request in early:
            on_read_as_leader(state, request)


def on_read_as_follower(state: State, request: ReadIndex) -> None:
    """Forward the request to the leader, or drop it if there is none: the client tries again."""
    if state.leader != NOBODY:
        state.send(replace(request, to=state.leader))


def on_read_response(state: State, message: ReadIndexResponse) -> None:
    """As a follower: store the leader's response for the next Ready."""
    state.read_states.append(ReadState(message.index, message.context))


def on_read_confirmed(state: State, message: HeartbeatResponse) -> None:
    """As a leader: respond to the reads that a majority has confirmed."""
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
