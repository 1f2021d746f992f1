"""Sending snapshots to followers that need compacted entries, and receiving them.

See section 7 of the paper.
"""

from uring.raft_node.raft import divergence, invariants
from uring.raft_node.raft.messages import AppendResponse, InstallSnapshot
from uring.raft_node.raft.progress import Progress, ProgressState
from uring.raft_node.raft.state import State
from uring.raft_node.raft.storage import SnapshotTemporarilyUnavailable
from uring.raft_node.raft.types import Role, Snapshot


def maybe_send_snapshot(state: State, peer: Progress) -> bool:
    """Send the newest snapshot to ``peer``, and return whether it was sent.

    Nothing is sent if the peer has not responded recently, or if no snapshot is ready.
    """
    if not peer.recent_active:
        return False
    try:
        snapshot = state.log.newest_snapshot()
    except SnapshotTemporarilyUnavailable:
        return False
    if snapshot.is_empty:
        invariants.violated("7", f"entries that {peer.id} needs are gone without a snapshot")
    peer.become_snapshot(snapshot.meta.index)
    state.send(InstallSnapshot(to=peer.id, from_=state.id, term=state.term, snapshot=snapshot))
    return True


def report_snapshot(state: State, node: int, ok: bool) -> None:
    """Handle the transport's report of whether the follower ``node`` received its snapshot."""
    peer = state.progress.get(node)
    if state.role is not Role.LEADER or peer is None or peer.state is not ProgressState.SNAPSHOT:
        return
    if not ok:
        # Clear the snapshot's index, or the next probe would assume that the follower has it.
        peer.pending_snapshot = 0
    peer.become_probe()
    # Pause Appends to the follower.  They resume when it acknowledges the snapshot or, after a
    # failed transfer, when it responds to the next heartbeat.
    peer.paused = True


def on_install_snapshot(state: State, message: InstallSnapshot) -> None:
    """Handle a snapshot on a follower, and send an acknowledgement.

    The snapshot is restored only if it is ahead of the follower's log.
    """
    log = state.log
    meta = message.snapshot.meta
    divergence.check_position(log, meta.index, meta.term)
    index = log.last_index if _restore(state, message.snapshot) else log.committed
    state.send_after_append(
        AppendResponse(
            to=message.from_,
            from_=state.id,
            term=state.term,
            index=index,
            checksum=divergence.checksum(log, index),
        )
    )


def _restore(state: State, snapshot: Snapshot) -> bool:
    """Replace the log and the configuration with ``snapshot``, and return True.

    Return False instead if the snapshot is not needed, or does not list this node as a member.
    """
    meta = snapshot.meta
    log = state.log
    if meta.index <= log.committed:
        return False
    members = meta.conf_state
    if state.id not in (*members.voters, *members.learners, *members.voters_outgoing):
        return False
    if log.matches(meta.index, meta.term):
        # The log already has every entry that the snapshot covers.  Keep the log, and only advance
        # the commit index (figure 13, rule 6).
        log.commit_to(meta.index)
        return False
    log.restore(snapshot)
    state.restore_configuration(members)
    return True
