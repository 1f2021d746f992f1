"""Log replication (paper, 5.3 and 5.4): proposing, acknowledging and committing entries."""

from __future__ import annotations

from collections.abc import Sequence

from uring.raft_node.raft import divergence
from uring.raft_node.raft.encoding import seal
from uring.raft_node.raft.messages import Append, AppendResponse, HeartbeatResponse, TimeoutNow
from uring.raft_node.raft.progress import Progress, ProgressState
from uring.raft_node.raft.reads import on_read_confirmed, release_early_reads
from uring.raft_node.raft.snapshots import maybe_send_snapshot
from uring.raft_node.raft.state import State
from uring.raft_node.raft.storage import Compacted, Unavailable, data_size
from uring.raft_node.raft.types import NOBODY, Entry, EntryKind, ProposalDropped, Role

Payload = tuple[EntryKind, bytes]
"""The kind and the data of a proposed entry, which has no term and index yet."""


# The leader's side


def propose(state: State, payloads: Sequence[Payload]) -> int:
    """As a leader: append and replicate; return the last index.  Raises :exc:`ProposalDropped`."""
    if state.role is not Role.LEADER:
        raise ProposalDropped("this node does not lead")
    if not payloads:
        raise ProposalDropped("nothing was proposed")
    if state.id not in state.progress:
        raise ProposalDropped("this leader is no longer a member")
    if state.lead_transferee != NOBODY:
        raise ProposalDropped(f"leadership goes to {state.lead_transferee}")
    last = append_entries(state, payloads)
    broadcast_append(state)
    return last


def append_entries(state: State, payloads: Sequence[Payload]) -> int:
    """Append ``payloads`` to the leader's own log and return the last index.

    Raises :exc:`ProposalDropped` if too much data is uncommitted.
    """
    log = state.log
    term = state.term
    size = sum([len(data) for _, data in payloads])
    # Empty data is always accepted (for the first entry of a term, and for leaving a joint
    # configuration), and so is a single entry of any size if no other data is uncommitted.
    uncommitted = state.uncommitted_bytes
    is_alone = not uncommitted and len(payloads) == 1
    if size and not is_alone and uncommitted + size > state.settings.max_uncommitted_bytes:
        raise ProposalDropped("too much is uncommitted")
    state.uncommitted_bytes += size
    start = log.last_index + 1
    log.append(
        [seal(term, index, kind, data) for index, (kind, data) in enumerate(payloads, start)]
    )
    # The leader acknowledges the entries to itself when they are durable, like any follower.
    state.send_after_append(
        AppendResponse(to=state.id, from_=state.id, term=term, index=log.last_index)
    )
    return log.last_index


def broadcast_append(state: State) -> None:
    """Send every member its missing entries, or the commit index in an empty Append."""
    for peer in state.peers:
        maybe_send_append(state, peer)


def maybe_send_append(state: State, peer: Progress, send_if_empty: bool = True) -> bool:
    """Send an Append or a snapshot unless the follower is paused; True if one was sent."""
    if peer.is_paused:
        return False
    log = state.log
    prev_index = peer.next - 1
    if prev_index == log.last_index and not send_if_empty:
        return False
    entries: Sequence[Entry] = ()
    try:
        prev_term = log.term(prev_index)
        # Without room, only empty Appends are sent: a follower that was suspended answers hundreds
        # of heartbeats at once.  If the entries were lost, the response to an empty one shows it.
        if prev_index < log.last_index and peer.has_room:
            entries = log.slice(peer.next, log.last_index + 1, state.settings.max_append_bytes)
    except (Compacted, Unavailable):
        return maybe_send_snapshot(state, peer)
    if not entries and not send_if_empty:
        return False
    committed = log.committed
    is_probe = peer.state is ProgressState.PROBE
    state.messages.append(
        Append(
            to=peer.id,
            from_=state.id,
            term=state.term,
            prev_index=prev_index,
            prev_term=prev_term,
            entries=tuple(entries),
            commit=committed,
            prev_checksum=divergence.checksum(log, prev_index) if is_probe else 0,
        )
    )
    peer.sent_entries(len(entries), data_size(entries))
    peer.sent_commit = committed
    return True


def maybe_commit(state: State) -> bool:
    """Advance the commit index to the matching index of a majority; True if it has changed.

    Only entries of the leader's own term are committed by counting replicas (paper, 5.4.2 and
    figure 8); earlier entries are committed with them.
    """
    log = state.log
    acked = {node: peer.match for node, peer in state.progress.items()}
    index = state.config.committed_index(acked)
    if index <= log.committed or index < state.term_start:
        return False
    log.commit_to(index)
    return True


def on_append_response(state: State, message: AppendResponse) -> None:
    """As a leader: process the response of a follower to an Append."""
    peer = state.progress.get(message.from_)
    if peer is None:
        return
    peer.recent_active = True
    if message.reject:
        _on_rejection(state, peer, message)
    elif divergence.is_disputed(state.log, message):
        divergence.dispute(state, peer, message.index)
    elif peer.maybe_update(message.index) or (
        # An outdated index can still be the result of a probe: it shows where the logs agree.
        peer.match == message.index and peer.state is ProgressState.PROBE
    ):
        _on_acknowledgement(state, peer, message.index)


def _on_acknowledgement(state: State, peer: Progress, index: int) -> None:
    if peer.state is ProgressState.REPLICATE:
        peer.inflights.free_to(index)
    elif peer.state is ProgressState.PROBE:
        peer.become_replicate()
    elif peer.match + 1 >= state.log.first_index:
        # The log has all entries after any snapshot that the follower has installed.
        peer.become_probe()
        peer.become_replicate()
    is_other = peer.id != state.id
    if index > state.log.committed and maybe_commit(state):
        release_early_reads(state)
        broadcast_append(state)
    elif is_other and peer.can_bump_commit(state.log.committed):
        maybe_send_append(state, peer)
    if is_other and peer.next != state.log.last_index + 1:
        # The window can have room for several messages now.
        while maybe_send_append(state, peer, send_if_empty=False):
            pass
    if peer.id == state.lead_transferee and peer.match == state.log.last_index:
        send_timeout_now(state, peer.id)


def _on_rejection(state: State, peer: Progress, message: AppendResponse) -> None:
    """Find the next index to probe (paper, end of 5.3: at most one probe for each term).

    The follower's entries before the hint have at most the hint's term, so the logs cannot agree
    where this log has a later term.
    """
    probe = message.hint_index
    if message.hint_term:
        probe, _ = state.log.find_conflict_by_term(probe, message.hint_term)
    if peer.maybe_decrease(message.index, probe):
        if peer.state is ProgressState.REPLICATE:
            peer.become_probe()
        maybe_send_append(state, peer)


def on_heartbeat_response(state: State, message: HeartbeatResponse) -> None:
    """As a leader: resume the replication to an active follower, and confirm reads."""
    peer = state.progress.get(message.from_)
    if peer is None:
        return
    if message.committed > peer.offered:
        # This needs no entries to compare, so it comes before a snapshot replaces its data.
        divergence.dispute(state, peer, message.committed)
        return
    peer.recent_active = True
    peer.paused = False
    # An empty Append is sent even without room, since all earlier Appends may be lost.
    if peer.match < state.log.last_index or peer.state is ProgressState.PROBE:
        maybe_send_append(state, peer)
    if message.context:
        on_read_confirmed(state, message)


def send_timeout_now(state: State, target: int) -> None:
    """Ask ``target`` to campaign at once (thesis 3.10)."""
    state.send(TimeoutNow(to=target, from_=state.id, term=state.term))


# The follower's side


def on_append(state: State, message: Append) -> None:
    """As a follower: append the leader's entries, or respond with the place to probe next."""
    log = state.log
    is_next = message.prev_index == log.last_index and message.prev_term == log.last_term
    if message.prev_checksum or not is_next:
        divergence.check_append(log, message)
    if message.prev_index < log.committed:
        # Outdated: everything up to the commit index matches already.
        _acknowledge(state, message.from_, log.committed, divergence.checksum(log, log.committed))
        return
    matched = log.maybe_append(
        message.prev_index, message.prev_term, message.entries, message.commit
    )
    if matched is not None:
        _acknowledge(state, message.from_, matched)
        return
    hint_index, hint_term = log.find_conflict_by_term(
        min(message.prev_index, log.last_index), message.prev_term
    )
    state.send_after_append(
        AppendResponse(
            to=message.from_,
            from_=state.id,
            term=state.term,
            index=message.prev_index,
            reject=True,
            hint_index=hint_index,
            hint_term=hint_term,
        )
    )


def _acknowledge(state: State, leader: int, index: int, checksum: int = 0) -> None:
    state.send_after_append(
        AppendResponse(to=leader, from_=state.id, term=state.term, index=index, checksum=checksum)
    )
