"""Dispatch of messages and ticks to their handlers, by message type and the node's role.

The term checks that apply to every message are here, as are the handlers for responses from the
local storage.
"""

from collections.abc import Callable
from contextlib import suppress
from typing import Any

from uring.raft_node.raft import (
    divergence,
    election,
    heartbeats,
    membership,
    reads,
    replication,
    snapshots,
)
from uring.raft_node.raft.invariants import LogDiverged, violated
from uring.raft_node.raft.messages import (
    AnyMessage,
    Append,
    AppendResponse,
    Heartbeat,
    HeartbeatResponse,
    InstallSnapshot,
    ReadIndex,
    ReadIndexResponse,
    StorageAppendResponse,
    StorageApplyResponse,
    TimeoutNow,
    TransferLeader,
    Vote,
    VoteResponse,
)
from uring.raft_node.raft.state import State
from uring.raft_node.raft.storage import data_size
from uring.raft_node.raft.types import NOBODY, ConfChange, EntryKind, ProposalDropped, Role

FromLeader = Append | Heartbeat | InstallSnapshot
Rule = Callable[[State, Any], None]

RESPONSES = (AppendResponse, HeartbeatResponse, ReadIndexResponse, VoteResponse)
"""Messages that are accepted only from members of the current configuration."""

_TERMLESS = (ReadIndex, StorageApplyResponse, TransferLeader)
"""The message types that are valid without a term (``term == 0``)."""

_FROM_LEADER: dict[type, Rule] = {
    Append: replication.on_append,
    Heartbeat: heartbeats.on_heartbeat,
    InstallSnapshot: snapshots.on_install_snapshot,
}


def _on_leader_message(state: State, message: FromLeader) -> None:
    """Handle a message that only the current term's leader can have sent."""
    if state.leader not in (NOBODY, message.from_):
        # A term has at most one leader (paper, 5.2).  A second leader means that some node voted
        # twice, because its disk lost the first vote.
        raise LogDiverged(
            "5.2", f"nodes {state.leader} and {message.from_} both lead term {state.term}"
        )
    if state.role is Role.LEADER:
        return
    if state.role is not Role.FOLLOWER:
        election.become_follower(state, message.term, message.from_)
    state.election_elapsed = 0
    state.leader = message.from_
    _FROM_LEADER[type(message)](state, message)


def _on_storage_append(state: State, message: StorageAppendResponse) -> None:
    """Record that entries or a snapshot have become durable (thesis 10.2.1).

    Entries are marked as durable only if the write was requested in the current term.  After a term
    change, a pending write may be about to overwrite them with another leader's entries.  A
    snapshot contains only committed entries, which are never replaced, so it is accepted in any
    term.
    """
    if message.index and message.term == state.term:
        state.log.stable_to(message.index, message.log_term)
    if message.snapshot is not None:
        index = message.snapshot.meta.index
        state.log.stable_snapshot_to(index)
        _applied_to(state, index, 0)


def _on_storage_apply(state: State, message: StorageApplyResponse) -> None:
    entries = message.entries
    if entries:
        _applied_to(state, entries[-1].index, message.size)
    if state.uncommitted_bytes:  # nonzero only on a leader
        state.uncommitted_bytes = max(0, state.uncommitted_bytes - data_size(entries))


def _applied_to(state: State, index: int, size: int) -> None:
    """Advance the applied index to ``index``.

    If the configuration is joint and has ``auto_leave`` set, the leader then proposes to leave it.
    """
    applied = max(index, state.log.applied)
    state.log.applied_to(applied, size)
    if (
        state.role is Role.LEADER
        and state.config.auto_leave
        and applied >= state.pending_conf_index
    ):
        # This proposal is dropped during a leadership transfer.  That is harmless, because this
        # leader or its successor proposes it again the next time it applies entries.
        with suppress(ProposalDropped):
            membership.propose_conf_change(state, ConfChange(), EntryKind.CONF_CHANGE_V2)


_FOR_ALL: dict[type, Rule] = {
    Vote: election.on_vote_request,
    **dict.fromkeys(_FROM_LEADER, _on_leader_message),
    StorageAppendResponse: _on_storage_append,
    StorageApplyResponse: _on_storage_apply,
}

_CANDIDATE: dict[type, Rule] = {**_FOR_ALL, VoteResponse: election.on_vote_response}

_RULES: dict[Role, dict[type, Rule]] = {
    Role.FOLLOWER: {
        **_FOR_ALL,
        ReadIndex: reads.on_read_as_follower,
        ReadIndexResponse: reads.on_read_response,
        TimeoutNow: election.on_timeout_now,
        TransferLeader: election.on_transfer_as_follower,
    },
    Role.CANDIDATE: _CANDIDATE,
    Role.PRE_CANDIDATE: _CANDIDATE,
    Role.LEADER: {
        **_FOR_ALL,
        AppendResponse: replication.on_append_response,
        HeartbeatResponse: replication.on_heartbeat_response,
        ReadIndex: reads.on_read_as_leader,
        TransferLeader: election.on_transfer_as_leader,
    },
}


def step(state: State, message: AnyMessage) -> None:
    term = message.term
    if type(message) is Heartbeat and term >= state.term:
        divergence.check_heartbeat(state, message)
    if not term:
        if not isinstance(message, _TERMLESS):
            return
    elif term != state.term:
        if term < state.term:
            _on_lower_term(state, message)
            return
        if not _accept_higher_term(state, message):
            return
    rule = _RULES[state.role].get(type(message))
    if rule is not None:
        rule(state, message)


def _accept_higher_term(state: State, message: AnyMessage) -> bool:
    """Handle a message whose term is higher than this node's (paper, 5.1).

    The node normally adopts the term and becomes a follower, but PreVotes do not change the term.
    Return False if the message must be ignored.
    """
    if isinstance(message, Vote):
        if election.is_in_lease(state, message):
            return False
        if message.pre:
            return True
    if isinstance(message, VoteResponse) and message.pre and not message.reject:
        # A granted PreVote echoes the term that this node proposed.  The node enters that term only
        # once a majority has granted the PreVote.
        return True
    if isinstance(message, StorageAppendResponse | StorageApplyResponse):
        violated("5.1", f"this node wrote at term {message.term}, a later one")
    leader = message.from_ if isinstance(message, FromLeader) else NOBODY
    election.become_follower(state, message.term, leader)
    return True


def _on_lower_term(state: State, message: AnyMessage) -> None:
    """Handle a message from an earlier term.  Most such messages are ignored (paper, 5.1)."""
    settings = state.settings
    if isinstance(message, StorageAppendResponse):
        _on_storage_append(state, message)
    elif isinstance(message, Append | Heartbeat) and (settings.check_quorum or settings.pre_vote):
        # The sender is an outdated leader.  Respond with the newer term, so that it steps down.  It
        # would not learn the term from this node's vote requests: with check_quorum a leader
        # ignores them, and a PreVote never changes the receiver's term.
        state.send_after_append(
            AppendResponse(to=message.from_, from_=state.id, term=state.term, index=0)
        )
    elif isinstance(message, Vote) and message.pre:
        # Reject the PreVote explicitly, so that the sender learns the current term.  If it were
        # ignored, a sender with a shorter log could stay stuck in its old term.
        election.reject_vote(state, message)


def tick(state: State) -> None:
    """Advance the logical clock by one tick."""
    state.election_elapsed += 1
    if state.role is Role.LEADER:
        _tick_leader(state)
    elif state.election_elapsed >= state.randomized_timeout and state.is_promotable:
        state.election_elapsed = 0
        election.campaign(state)


def _tick_leader(state: State) -> None:
    settings = state.settings
    state.heartbeat_elapsed += 1
    if state.election_elapsed >= settings.election_ticks:
        state.election_elapsed = 0
        if settings.check_quorum:
            election.check_quorum(state)
        # Abort a leadership transfer that has not finished within an election timeout (thesis
        # 3.10).
        state.lead_transferee = NOBODY
        if state.role is not Role.LEADER:
            return
    if state.heartbeat_elapsed >= settings.heartbeat_ticks:
        state.heartbeat_elapsed = 0
        heartbeats.broadcast_heartbeat(state)
