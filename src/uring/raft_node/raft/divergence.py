"""Evidence that two logs of one cluster have diverged, which takes a lost or copied disk.

Raft assumes that a disk keeps what it has acknowledged.  If members start from older copies of
their disks, they can commit other entries at the same indexes, even in a term that was used before.
So entries are compared by their terms and by their checksums.  A follower that differs from its
leader raises :exc:`LogDiverged` before it changes its log.  Neither knows whose disk is wrong.
"""

from __future__ import annotations

from contextlib import suppress

from uring.raft_node.raft.encoding import checksum_of
from uring.raft_node.raft.invariants import LogDiverged
from uring.raft_node.raft.log import RaftLog
from uring.raft_node.raft.messages import Append, AppendResponse, Heartbeat
from uring.raft_node.raft.progress import Progress
from uring.raft_node.raft.state import State
from uring.raft_node.raft.storage import Compacted, Unavailable


def checksum(log: RaftLog, index: int) -> int:
    """Return the checksum of the last entry with data up to ``index``; 0 if the log has none.

    Empty entries are skipped, because they are equal in all logs that use the same term.
    """
    if index <= log.last_index:
        for position in range(index, log.first_index - 1, -1):
            (entry,) = log.slice(position, position + 1, 0)
            if entry.data:
                return checksum_of(entry)
    return 0


def check_position(log: RaftLog, index: int, term: int) -> None:
    """Check that the leader's entry of ``term`` at ``index`` fits the committed entries."""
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
    """As a follower: compare the entries of ``message`` with those that the log has already."""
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
    """As a leader: tell whether a follower acknowledges entries that this log does not have."""
    return message.index > log.last_index or bool(
        message.checksum and _differ(checksum(log, message.index), message.checksum)
    )


def dispute(state: State, peer: Progress, index: int) -> None:
    """As a leader: tell a follower that its committed entry at ``index`` is not from this log.

    It is paused, because a follower of an earlier release would answer an Append in the same way.
    """
    peer.paused = True
    state.send(Heartbeat(to=peer.id, from_=state.id, term=state.term, disputed=index))


def check_heartbeat(state: State, message: Heartbeat) -> None:
    """As a follower: check the leader's view of this log, before the message changes the term."""
    if message.disputed:
        raise LogDiverged(
            "5.4.3", f"it has committed entry {message.disputed}, which is not in the leader's log"
        )
    # The commit index is at most what this node has acknowledged, durably, in the leader's term.
    if message.commit > (state.log.last_index if message.term == state.term else 0):
        raise lost_entries(state.log.last_index, message.commit, message.from_)


def lost_entries(last_index: int, index: int, witness: int) -> LogDiverged:
    """Return the error of a node that ``witness`` has seen with the entries up to ``index``."""
    return LogDiverged(
        "5.3",
        f"it has lost entries that it had acknowledged: node {witness} has seen it with entry "
        f"{index}, and its log ends at {last_index}",
    )
