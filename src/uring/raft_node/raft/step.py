"""Dispatch of messages and ticks to the rules, and the responses of the local storage."""

from __future__ import annotations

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
"""Messages whose term can be 0."""

_FROM_LEADER: dict[type, Rule] = {
    Append: replication.on_append,
    Heartbeat: heartbeats.on_heartbeat,
    InstallSnapshot: snapshots.on_install_snapshot,
}


def _on_leader_message(state: State, message: FromLeader) -> None:
    """Process a message that only the leader of this term sends; there is at most one (5.2)."""
    if state.leader not in (NOBODY, message.from_):
        # A voter has forgotten its vote.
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
    """Record that entries or a snapshot are durable (thesis 10.2.1).

    A response of an earlier term acknowledges no entries, because a pending write can replace them
    by those of another leader.  A snapshot contains only committed entries, so its term is
    irrelevant.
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
    if state.uncommitted_bytes:  # only on a leader
        state.uncommitted_bytes = max(0, state.uncommitted_bytes - data_size(entries))


def _applied_to(state: State, index: int, size: int) -> None:
    """Advance the applied index; leave a joint configuration that ends automatically."""
    applied = max(index, state.log.applied)
    state.log.applied_to(applied, size)
    if (
        state.role is Role.LEADER
        and state.config.auto_leave
        and applied >= state.pending_conf_index
    ):
        # A leader that transfers leadership refuses this proposal.  This leader or the next one
        # tries again when it applies more entries.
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
    """Enter the message's term if necessary (paper, 5.1); False if the message is ignored."""
    if isinstance(message, Vote):
        if election.is_in_lease(state, message):
            return False
        if message.pre:
            return True
    if isinstance(message, VoteResponse) and message.pre and not message.reject:
        # A granted PreVote has the term that this node enters if it wins.
        return True
    if isinstance(message, StorageAppendResponse | StorageApplyResponse):
        violated("5.1", f"this node wrote at term {message.term}, a later one")
    leader = message.from_ if isinstance(message, FromLeader) else NOBODY
    election.become_follower(state, message.term, leader)
    return True


def _on_lower_term(state: State, message: AnyMessage) -> None:
    """Respond to a message of an earlier term, or ignore it (paper, 5.1)."""
    settings = state.settings
    if isinstance(message, StorageAppendResponse):
        _on_storage_append(state, message)
    elif isinstance(message, Append | Heartbeat) and (settings.check_quorum or settings.pre_vote):
        # Otherwise the old leader would never learn of the new term: its followers ignore votes
        # during its lease, and pre-votes increase no term.  This response makes it step down.
        state.send_after_append(
            AppendResponse(to=message.from_, from_=state.id, term=state.term, index=0)
        )
    elif isinstance(message, Vote) and message.pre:
        # The sender can be stuck with a shorter log and an old term: respond with the new one.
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
        # A leadership transfer that takes this long has failed (thesis 3.10).
        state.lead_transferee = NOBODY
        if state.role is not Role.LEADER:
            return
    if state.heartbeat_elapsed >= settings.heartbeat_ticks:
        state.heartbeat_elapsed = 0
        heartbeats.broadcast_heartbeat(state)
