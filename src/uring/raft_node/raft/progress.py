"""The leader's view of a follower: its matching index, and the flow control of Appends.

The leader *probes* a follower with one Append at a time until it knows where the logs agree, then
*replicates* to it with several Appends in flight, or waits until it has installed a *snapshot*.
"""

from __future__ import annotations

import enum
from collections import deque
from operator import attrgetter

from attrs import Factory, define

from uring.raft_node.raft.invariants import violated

PROBES_MAX = 2
"""How often a probe is sent with its entries.  The first one is often lost with a connection."""


class ProgressState(enum.Enum):
    """How the leader sends entries to a follower; the values are etcd's names."""

    PROBE = "StateProbe"
    REPLICATE = "StateReplicate"
    SNAPSHOT = "StateSnapshot"


@define(eq=False)
class Inflights:
    """The window of unanswered Appends, limited by number and by size."""

    max_messages: int
    max_bytes: int
    bytes: int = 0
    _sent: deque[tuple[int, int]] = Factory(deque)
    """The last index and the size of each Append."""

    def __len__(self) -> int:
        return len(self._sent)

    @property
    def is_full(self) -> bool:
        """True if no more entries can be sent; the last Append can exceed ``max_bytes``."""
        return len(self._sent) >= self.max_messages or self.bytes >= self.max_bytes

    def add(self, last_index: int, size: int) -> None:
        """Add an Append whose last entry is ``last_index``, with ``size`` bytes of data."""
        if self.is_full:
            violated("5.3", f"an Append up to {last_index} was sent past a full window")
        self._sent.append((last_index, size))
        self.bytes += size

    def free_to(self, index: int) -> None:
        """Remove the Appends whose last entry is at or before ``index``."""
        sent = self._sent
        while sent and sent[0][0] <= index:
            self.bytes -= sent.popleft()[1]

    def clear(self) -> None:
        self._sent.clear()
        self.bytes = 0


@define(eq=False)
class Progress:
    """The progress of one follower, or of the leader itself.

    ``match`` is the last index known to agree with the leader's log, ``next`` the index of the next
    entry to send; ``match < next`` always holds.  ``sent_commit`` is the last commit index that was
    sent.  ``paused`` holds back Appends until the follower responds.  ``probes`` counts the
    unanswered probes that had the entries from ``next`` on.  ``pending_snapshot`` is the index of
    the snapshot that the follower has to install.  ``offered`` is the highest index that it can
    have committed: the end of the log before this term, or the last entry that was sent since.
    """

    id: int
    next: int
    inflights: Inflights
    match: int = 0
    state: ProgressState = ProgressState.PROBE
    pending_snapshot: int = 0
    recent_active: bool = False
    paused: bool = False
    probes: int = 0
    is_learner: bool = False
    sent_commit: int = 0
    offered: int = Factory(attrgetter("next"), takes_self=True)

    def reset(self, next_index: int, match: int) -> None:
        """Start again at the beginning of a term."""
        self.reset_state(ProgressState.PROBE)
        self.match = match
        self.next = next_index
        self.offered = next_index - 1
        self.recent_active = False
        self.sent_commit = 0

    def reset_state(self, state: ProgressState) -> None:
        """Enter ``state`` with no Appends in flight."""
        self.paused = False
        self.probes = self.pending_snapshot = 0
        self.state = state
        self.inflights.clear()

    def become_probe(self) -> None:
        """Probe after the matching index, or after the snapshot that was sent successfully."""
        after = self.pending_snapshot if self.state is ProgressState.SNAPSHOT else 0
        self.reset_state(ProgressState.PROBE)
        self.next = max(self.match, after) + 1
        self.sent_commit = min(self.sent_commit, self.next - 1)

    def become_replicate(self) -> None:
        """Send entries ahead of the responses, starting after the matching index."""
        self.reset_state(ProgressState.REPLICATE)
        self.next = self.match + 1

    def become_snapshot(self, index: int) -> None:
        """Wait until the snapshot at ``index`` is installed."""
        self.reset_state(ProgressState.SNAPSHOT)
        self.pending_snapshot = index
        self.next = index + 1
        self.sent_commit = index
        self.offered = max(self.offered, index)

    def sent_entries(self, count: int, size: int) -> None:
        """Record an Append with ``count`` entries and ``size`` bytes of data."""
        self.offered = max(self.offered, self.next - 1 + count)
        if self.state is ProgressState.REPLICATE:
            if count:
                self.next += count
                self.inflights.add(self.next - 1, size)
            # While the window is full, one empty Append at a time is sent as a probe.
            self.paused = self.inflights.is_full
        elif count:
            self.paused = True
            self.probes += 1
        elif self.probes:
            self.paused = True

    def can_bump_commit(self, commit: int) -> bool:
        """True if sending ``commit`` could advance the follower's commit index."""
        return self.sent_commit < commit and self.sent_commit < self.next - 1

    def maybe_update(self, index: int) -> bool:
        """Process an acknowledgement up to ``index``; False if it is outdated."""
        if index <= self.match:
            return False
        self.match = index
        self.paused = False
        if self.next <= index:
            self.next = index + 1
        return True

    def maybe_decrease(self, rejected: int, hint: int) -> bool:
        """Process the rejection of an Append after index ``rejected``; False if it is outdated."""
        if self.state is ProgressState.REPLICATE:
            if rejected <= self.match:
                return False
            self.next = self.match + 1
            self.sent_commit = min(self.sent_commit, self.next - 1)
            return True
        # While probing, only one Append is in flight, so only its own rejection counts.
        if self.next - 1 != rejected:
            return False
        self.next = max(min(rejected, hint + 1), self.match + 1)
        self.sent_commit = min(self.sent_commit, self.next - 1)
        self.paused = False
        self.probes = 0
        return True

    @property
    def has_room(self) -> bool:
        """True if the next Append can have entries."""
        return self.probes < PROBES_MAX and not self.inflights.is_full

    @property
    def is_paused(self) -> bool:
        """True if no Append can be sent now."""
        return self.paused or self.state is ProgressState.SNAPSHOT
