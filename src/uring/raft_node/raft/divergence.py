"""Detection of logs that have diverged because a disk lost data or was restored from a copy.

Raft assumes that a node never forgets what it has acknowledged.  If members restart from older
copies of their disks, they can commit different entries at indexes that were already committed,
even with the same term.  Raft's usual comparison of index and term cannot detect that, so this
module also compares checksums.

A follower whose log contradicts the leader's raises :exc:`LogDiverged` before it modifies its log.
Neither node can tell which of the two disks is wrong.
"""

from contextlib import suppress

from uring.raft_node.raft.encoding import checksum_of
from uring.raft_node.raft.invariants import LogDiverged
from uring.raft_node.raft.log import RaftLog
from uring.raft_node.raft.messages import Append, AppendResponse, Heartbeat
from uring.raft_node.raft.progress import Progress
from uring.raft_node.raft.state import State
from uring.raft_node.raft.storage import Compacted, Unavailable


def checksum(log: RaftLog, index: int) -> int:
    """Return the checksum of the last non-empty entry up to ``index``, or 0 if there is none.

    Empty entries are skipped because they cannot reveal a divergence.  Two empty entries with the
    same index and term have the same checksum, even if the logs differ before them.
    """
    if index <= log.last_index:
        for position in range(index, log.first_index - 1, -1):
            (entry,) = log.slice(position, position + 1, 0)
            if entry.data:
                return checksum_of(entry)
    return 0


def check_position(log: RaftLog, index: int, term: int) -> None:
    """Raise :exc:`LogDiverged` if the leader's entry contradicts this node's committed entries.

    The leader has an entry with ``term`` at ``index``.  If this node has committed that index, its
    own entry must have the same term.  If this node has compacted the index, ``term`` must not
    exceed the last compacted entry's term.  If it has not committed the index yet, ``term`` must be
    at least the last committed entry's term.
    """
    try:
        ours = log.term(min(index, log.committed))
    except Compacted:
        fits = term <= log.term(log.first_index - 1)
    else:
        fits = term == ours if index <= log.committed else term >= ours
    if not fits:
        raise LogDiverged(
            "5.4.3",
            f"the leader's entry {index} of term {term} contradicts the entries that this node "
            f"has committed, up to {log.committed}",
        )


def check_append(log: RaftLog, message: Append) -> None:
    """Raise :exc:`LogDiverged` if an Append contradicts the entries in this follower's log."""
    check_position(log, message.prev_index, message.prev_term)
    if log.matches(message.prev_index, message.prev_term):
        _compare(message.prev_index, checksum(log, message.prev_index), message.prev_checksum)
    for entry in message.entries[: max(0, log.last_index - message.prev_index)]:
        if entry.index <= log.committed:
            check_position(log, entry.index, entry.term)
        with suppress(Compacted, Unavailable):
            (ours,) = log.slice(entry.index, entry.index + 1, 0)
            if ours.term == entry.term:
                _compare(entry.index, checksum_of(ours), checksum_of(entry))


def _compare(index: int, ours: int, theirs: int) -> None:
    if _differ(ours, theirs):
        raise LogDiverged("5.3", f"its log differs from the leader's at or before entry {index}")


def _differ(ours: int, theirs: int) -> bool:
    return bool(ours and theirs and ours != theirs)


def is_disputed(log: RaftLog, message: AppendResponse) -> bool:
    """Return whether a follower is acknowledging entries that the leader's log does not have."""
    return message.index > log.last_index or bool(
        message.checksum and _differ(checksum(log, message.index), message.checksum)
    )


def dispute(state: State, peer: Progress, index: int) -> None:
    """Tell a follower that the entry it committed at ``index`` is not in the leader's log.

    The follower raises :exc:`LogDiverged` when it receives the message.  Replication to it is also
    paused, because every further Append would trigger the same dispute again.
    """
    peer.paused = True
    state.send(Heartbeat(to=peer.id, from_=state.id, term=state.term, disputed=index))


def check_heartbeat(state: State, message: Heartbeat) -> None:
    """Raise :exc:`LogDiverged` if a heartbeat shows that this node's log has diverged.

    Call this before the node adopts the heartbeat's term, because the check needs the node's
    previous term.
    """
    if message.disputed:
        raise LogDiverged(
            "5.4.3", f"it has committed entry {message.disputed}, which is not in the leader's log"
        )
    # The leader caps a heartbeat's commit index at what this node has durably acknowledged in the
    # leader's term.  The index must therefore be within this node's log, and must be 0 if this node
    # has never been in that term.  Otherwise the disk has lost acknowledged writes.
    if message.commit > (state.log.last_index if message.term == state.term else 0):
        raise lost_entries(state.log.last_index, message.commit, message.from_)


def lost_entries(last_index: int, index: int, witness: int) -> LogDiverged:
    """Return the error for a node whose log has lost entries that it had acknowledged.

    The log ends at ``last_index``.  ``witness`` is the id of another node, which knows that the log
    once reached ``index``.
    """
    return LogDiverged(
        "5.3",
        f"it has lost entries that it had acknowledged: node {witness} has seen it with entry "
        f"{index}, and its log ends at {last_index}",
    )
