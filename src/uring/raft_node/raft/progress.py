"""The leader's record of each follower's replication progress, and flow control.

A follower is in one of three states:

- *probe*: the leader sends one Append at a time, until it finds the index where the logs match.
- *replicate*: the leader pipelines Appends, without waiting for each response.
- *snapshot*: the leader sends no Appends until the follower has received a snapshot.
"""

import enum
from collections import deque
from operator import attrgetter

from attrs import Factory, define

from uring.raft_node.raft.invariants import violated

PROBES_MAX = 2
"""The maximum number of unanswered probes (Appends that look for where the logs match) that carry
entries.  Further probes are empty.  The limit is above 1 because the first probe is often lost when
a connection drops."""


class ProgressState(enum.Enum):
    """How the leader sends entries to a follower; the values are etcd's names."""

    PROBE = "StateProbe"
    REPLICATE = "StateReplicate"
    SNAPSHOT = "StateSnapshot"


@define(eq=False)
class Inflights:
    """The sliding window of unacknowledged Appends to a follower, limited by count and bytes."""

    max_messages: int
    max_bytes: int
    bytes: int = 0
    _sent: deque[tuple[int, int]] = Factory(deque)
    """The last entry index and the data size of each Append in flight, oldest first."""

    def __len__(self) -> int:
        return len(self._sent)

    @property
    def is_full(self) -> bool:
        """Whether the window has no room for another Append.

        ``max_bytes`` is a soft limit: the last Append that was added may exceed it.
        """
        return len(self._sent) >= self.max_messages or self.bytes >= self.max_bytes

    def add(self, last_index: int, size: int) -> None:
        """Add an Append whose last entry is ``last_index``, with ``size`` bytes of data."""
        if self.is_full:
            violated("5.3", f"an Append up to {last_index} was sent past a full window")
        self._sent.append((last_index, size))
        self.bytes += size

    def free_to(self, index: int) -> None:
        """Remove the Appends that an acknowledgement up to ``index`` covers."""
        sent = self._sent
        while sent and sent[0][0] <= index:
            self.bytes -= sent.popleft()[1]

    def clear(self) -> None:
        self._sent.clear()
        self.bytes = 0


@define(eq=False)
class Progress:
    """The replication progress of one follower, or of the leader itself."""

    id: int
    """The follower's node ID."""
    next: int
    """The index of the next entry to send.  ``match < next`` always holds.

    In the probe state it is a guess, which each rejection lowers.  In the replicate state it
    advances as entries are sent, so those between ``match`` and ``next`` are in flight.
    """
    inflights: Inflights
    """The unacknowledged Appends.  It is empty except in the replicate state."""
    match: int = 0
    """The last index up to which the follower's log is known to match the leader's, and to be on
    disk.  An entry is committed once a majority of the voters have reached it."""
    state: ProgressState = ProgressState.PROBE
    """How the leader sends entries to the follower.  The module's docstring explains each state."""
    pending_snapshot: int = 0
    """In the snapshot state, the index of the snapshot that the follower must install, else 0."""
    recent_active: bool = False
    """Whether the follower has answered an Append or a heartbeat since the last quorum check.

    That check runs once per election timeout: the leader steps down unless a majority is active,
    and then clears this flag for every follower.  An inactive follower is sent no snapshot.
    """
    paused: bool = False
    """Whether further Appends wait for a response: in the probe state after each probe, and in the
    replicate state while ``inflights`` is full."""
    probes: int = 0
    """The number of unanswered probes that carried the entries starting at ``next``."""
    is_learner: bool = False
    """Whether the follower receives entries without counting toward any majority."""
    sent_commit: int = 0
    """The commit index most recently sent to the follower, which need not be sent again."""
    offered: int = Factory(attrgetter("next"), takes_self=True)
    """The highest index that the follower can legitimately have committed.

    It starts at the leader's last index when it was elected, and grows as entries are sent.  If the
    follower reports a higher commit index, the logs have diverged.
    """

    def reset(self, next_index: int, match: int) -> None:
        """Forget what is known about the follower, when the term or this node's role changes."""
        self.reset_state(ProgressState.PROBE)
        self.match = match
        self.next = next_index
        self.offered = next_index - 1
        self.recent_active = False
        self.sent_commit = 0

    def reset_state(self, state: ProgressState) -> None:
        """Enter ``state`` with no Appends in flight."""
        self.paused = False
        self.probes = 0
        self.pending_snapshot = 0
        self.state = state
        self.inflights.clear()

    def become_probe(self) -> None:
        """Enter the probe state.  Probing starts after ``match``, or after a delivered snapshot."""
        after = self.pending_snapshot if self.state is ProgressState.SNAPSHOT else 0
        self.reset_state(ProgressState.PROBE)
        self.next = max(self.match, after) + 1
        self.sent_commit = min(self.sent_commit, self.next - 1)

    def become_replicate(self) -> None:
        """Start pipelining Appends, beginning with the entry after ``match``."""
        self.reset_state(ProgressState.REPLICATE)
        self.next = self.match + 1

    def become_snapshot(self, index: int) -> None:
        """Stop sending Appends until the follower has the snapshot at ``index``."""
        self.reset_state(ProgressState.SNAPSHOT)
        self.pending_snapshot = index
        self.next = index + 1
        self.sent_commit = index
        self.offered = max(self.offered, index)

    def sent_entries(self, count: int, size: int) -> None:
        """Record that an Append with ``count`` entries and ``size`` bytes of data was sent."""
        self.offered = max(self.offered, self.next - 1 + count)
        if self.state is ProgressState.REPLICATE:
            if count:
                self.next += count
                self.inflights.add(self.next - 1, size)
            # Pause sending while the window of in-flight Appends is full.  Each heartbeat response
            # then lets one empty Append through, to check whether the earlier Appends arrived.
            self.paused = self.inflights.is_full
        elif count:
            self.paused = True
            self.probes += 1
        elif self.probes:
            self.paused = True

    def can_bump_commit(self, commit: int) -> bool:
        """Return whether sending ``commit`` could advance the follower's commit index."""
        return self.sent_commit < commit and self.sent_commit < self.next - 1

    def maybe_update(self, index: int) -> bool:
        """Record an acknowledgement up to ``index``.  Return False if it is stale."""
        if index <= self.match:
            return False
        self.match = index
        self.paused = False
        if self.next <= index:
            self.next = index + 1
        return True

    def maybe_decrease(self, rejected: int, hint: int) -> bool:
        """Move ``next`` back after a rejected Append.  Return False if the rejection is stale.

        ``rejected`` is the Append's ``prev_index``, and ``hint`` is the last index at which the
        logs could still match.
        """
        if self.state is ProgressState.REPLICATE:
            if rejected <= self.match:
                return False
            self.next = self.match + 1
            self.sent_commit = min(self.sent_commit, self.next - 1)
            return True
        # The current probe has ``prev_index == next - 1``.  A rejection of any other index is a
        # late response to an earlier Append.
        if self.next - 1 != rejected:
            return False
        self.next = max(min(rejected, hint + 1), self.match + 1)
        self.sent_commit = min(self.sent_commit, self.next - 1)
        self.paused = False
        self.probes = 0
        return True

    @property
    def has_room(self) -> bool:
        """Whether flow control lets the next Append carry entries, instead of being empty."""
        return self.probes < PROBES_MAX and not self.inflights.is_full

    @property
    def is_paused(self) -> bool:
        """Whether the leader must hold back all Appends to this follower, even empty ones."""
        return self.paused or self.state is ProgressState.SNAPSHOT
