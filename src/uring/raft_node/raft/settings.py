"""Settings of a core: time-outs, limits and switches."""

from __future__ import annotations

from attrs import field, frozen
from attrs.validators import ge, gt

NO_LIMIT = 2**64 - 1


@frozen(kw_only=True)
class RaftSettings:
    """The settings of one core.  Raises :exc:`ValueError`.  Times are in ticks, sizes in bytes."""

    node_id: int = field(validator=gt(0))
    election_ticks: int = 10
    """A follower campaigns after one to two times this time without a leader (paper, 5.2)."""
    heartbeat_ticks: int = field(default=1, validator=gt(0))
    """The interval between heartbeats of a leader."""
    applied: int = field(default=0, validator=ge(0))
    """The last index that the state machine has applied, after a restart."""
    max_append_bytes: int = field(default=1 << 20, validator=ge(0))
    """The size of the entries in one Append; 0 means one entry at a time."""
    max_inflight_messages: int = field(default=256, validator=gt(0))
    """The number of unanswered Appends to one follower."""
    max_inflight_bytes: int = 16 << 20
    """The size of the data in unanswered Appends to one follower."""
    max_uncommitted_bytes: int = field(default=64 << 20, validator=gt(0))
    """A leader refuses proposals while it has more uncommitted data than this."""
    max_committed_bytes_per_ready: int = field(default=4 << 20, validator=gt(0))
    """The size of the entries that are being applied."""
    check_quorum: bool = True
    """A leader steps down if no majority responds within an election time-out (thesis 6.2)."""
    pre_vote: bool = True
    """Check that an election could be won before increasing the term (thesis 9.6)."""
    read_only_lease: bool = False
    """Answer reads from the leader's lease, without a round of heartbeats (thesis 6.4.1)."""
    disable_conf_change_validation: bool = False
    """Do not check proposed membership changes against the current configuration."""
    step_down_on_removal: bool = False
    """A leader that applies its own removal or demotion becomes a follower."""

    def __attrs_post_init__(self) -> None:
        if self.election_ticks <= self.heartbeat_ticks:
            raise ValueError("election_ticks must be greater than heartbeat_ticks")
        if self.max_inflight_bytes < self.max_append_bytes:
            raise ValueError("max_inflight_bytes must not be less than max_append_bytes")
        if self.read_only_lease and not self.check_quorum:
            raise ValueError("read_only_lease requires check_quorum: leases would not expire")
