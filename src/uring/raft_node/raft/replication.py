"""Log replication (paper, 5.3 and 5.4): proposing, acknowledging and committing entries."""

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
"""The kind and data of a proposed entry, before the leader assigns its term and index."""


# The leader's side


def propose(state: State, payloads: Sequence[Payload]) -> int:
    """Append ``payloads`` to the leader's log, start replicating them, and return the last index.

    Raises :exc:`ProposalDropped` if this node cannot accept the proposal.
    """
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
    # Two kinds of proposal are exempt from ``max_uncommitted_bytes``.  Empty entries must always
    # succeed, because they start a term or leave a joint configuration.  A single entry is accepted
    # if nothing else is uncommitted, because an entry larger than the limit could otherwise never
    # be proposed.
    uncommitted = state.uncommitted_bytes
    is_alone = not uncommitted and len(payloads) == 1
    if size and not is_alone and uncommitted + size > state.settings.max_uncommitted_bytes:
        raise ProposalDropped("too much is uncommitted")
    state.uncommitted_bytes += size
    start = log.last_index + 1
    log.append(
        [seal(term, index, kind, data) for index, (kind, data) in enumerate(payloads, start)]
    )
    # The leader's own copy counts toward the majority only once it is durable, so the leader sends
    # itself an acknowledgement after the write, as a follower would.
    state.send_after_append(
        AppendResponse(to=state.id, from_=state.id, term=term, index=log.last_index)
    )
    return log.last_index


def broadcast_append(state: State) -> None:
    """Send each follower its missing entries, or an empty Append with the commit index."""
    for peer in state.peers:
        maybe_send_append(state, peer)


def maybe_send_append(state: State, peer: Progress, send_if_empty: bool = True) -> bool:
    """Send ``peer`` an Append, or a snapshot if it needs compacted entries.

    Return whether a message was sent.  Nothing is sent while flow control has paused the peer.
    """
    if peer.is_paused:
        return False
    log = state.log
    prev_index = peer.next - 1
    if prev_index == log.last_index and not send_if_empty:
        return False
    entries: Sequence[Entry] = ()
    try:
        prev_term = log.term(prev_index)
        # Include entries only if flow control allows it, and otherwise send an empty Append.  A
        # follower that was suspended responds to hundreds of heartbeats in a burst, and sending
        # entries for each response would flood it.  The empty Append is still useful: the follower
        # rejects it if earlier entries were lost.
        if prev_index < log.last_index and peer.has_room:
            entries = log.slice(peer.next, log.last_index + 1, state.settings.max_append_bytes)
    except Compacted, Unavailable:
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
    """Commit the entries that a majority has stored; return whether the commit index advanced.

    Only entries of the leader's own term are committed by counting replicas.  An entry of an
    earlier term can still be overwritten even though a majority has stored it (paper, 5.4.2 and
    figure 8).  It is committed indirectly, together with the first entry of this term.
    """
    log = state.log
    acked = {node: peer.match for node, peer in state.progress.items()}
    index = state.config.committed_index(acked)
    if index <= log.committed or index < state.term_start:
        return False
    log.commit_to(index)
    return True


def on_append_response(state: State, message: AppendResponse) -> None:
    """Handle a follower's response to an Append, on the leader."""
    peer = state.progress.get(message.from_)
    if peer is None:
        return
    peer.recent_active = True
    if message.reject:
        _on_rejection(state, peer, message)
    elif divergence.is_disputed(state.log, message):
        divergence.dispute(state, peer, message.index)
    elif peer.maybe_update(message.index) or (
        # An acknowledgement that does not advance ``match`` still completes a probe, because it
        # confirms where the logs match.
        peer.match == message.index and peer.state is ProgressState.PROBE
    ):
        _on_acknowledgement(state, peer, message.index)


def _on_acknowledgement(state: State, peer: Progress, index: int) -> None:
    if peer.state is ProgressState.REPLICATE:
        peer.inflights.free_to(index)
    elif peer.state is ProgressState.PROBE:
        peer.become_replicate()
    elif peer.match + 1 >= state.log.first_index:
        # The follower was waiting for a snapshot, and has now caught up far enough that the
        # leader's log has every entry it still needs.  Resume normal replication.
        peer.become_probe()
        peer.become_replicate()
    is_other = peer.id != state.id
    if index > state.log.committed and maybe_commit(state):
        release_early_reads(state)
        broadcast_append(state)
    elif is_other and peer.can_bump_commit(state.log.committed):
        maybe_send_append(state, peer)
    if is_other and peer.next != state.log.last_index + 1:
        # The acknowledgement may have freed room for several Appends, so send as many as flow
        # control allows.
        while maybe_send_append(state, peer, send_if_empty=False):
            pass
    if peer.id == state.lead_transferee and peer.match == state.log.last_index:
        send_timeout_now(state, peer.id)


def _on_rejection(state: State, peer: Progress, message: AppendResponse) -> None:
    """Handle a rejected Append by probing at an earlier index.

    The follower's entries up to ``hint_index`` have terms of at most ``hint_term``, so the leader
    can skip all of its own entries with a higher term.  Finding the match then takes at most one
    probe per term rather than one per entry (paper, end of 5.3).
    """
    probe = message.hint_index
    if message.hint_term:
        probe, _ = state.log.find_conflict_by_term(probe, message.hint_term)
    if peer.maybe_decrease(message.index, probe):
        if peer.state is ProgressState.REPLICATE:
            peer.become_probe()
        maybe_send_append(state, peer)


def on_heartbeat_response(state: State, message: HeartbeatResponse) -> None:
    """Handle a heartbeat response on the leader: resume replication and confirm pending reads."""
    peer = state.progress.get(message.from_)
    if peer is None:
        return
    if message.committed > peer.offered:
        # This leader never offered the index that the follower has committed, so the logs have
        # diverged.  Detect that here, before a snapshot could overwrite the follower's data.
        # Comparing indexes works even if the leader has compacted the entries.
        divergence.dispute(state, peer, message.committed)
        return
    peer.recent_active = True
    peer.paused = False
    # Send an Append even if too many are already in flight; it then carries no entries.  Otherwise,
    # replication would stall forever if all Appends in flight were lost.
    if peer.match < state.log.last_index or peer.state is ProgressState.PROBE:
        maybe_send_append(state, peer)
    if message.context:
        on_read_confirmed(state, message)


def send_timeout_now(state: State, target: int) -> None:
    """Ask ``target`` to start an election immediately, to take over leadership (thesis 3.10)."""
    state.send(TimeoutNow(to=target, from_=state.id, term=state.term))


# The follower's side


def on_append(state: State, message: Append) -> None:
    """Handle an Append on a follower: store the entries, or reject them.

    A rejection includes a hint that tells the leader which index to try next.
    """
    log = state.log
    is_next = message.prev_index == log.last_index and message.prev_term == log.last_term
    if message.prev_checksum or not is_next:
        divergence.check_append(log, message)
    if message.prev_index < log.committed:
        # The Append starts before this node's commit index.  Committed entries must already match
        # the leader's, so acknowledge up to the commit index.  Include a checksum, so that the
        # leader can verify that the entries really match.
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
