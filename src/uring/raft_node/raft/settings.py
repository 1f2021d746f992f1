"""Settings of the Raft core: timeouts, limits and optional features."""

from attrs import field, frozen
from attrs.validators import ge, gt

NO_LIMIT = 2**64 - 1


@frozen(kw_only=True)
class RaftSettings:
    """The settings of one Raft node.  Times are in ticks, and sizes are in bytes.

    Invalid settings raise :exc:`ValueError`.
    """

    node_id: int = field(validator=gt(0))
    election_ticks: int = 10
    """The election timeout in ticks.  A follower starts an election if it has not heard from a
    leader for a random time between this value and twice this value (paper, 5.2)."""
    heartbeat_ticks: int = field(default=1, validator=gt(0))
    """The number of ticks between a leader's heartbeats."""
    applied: int = field(default=0, validator=ge(0))
    """On a restart, the last log index that the state machine has already applied."""
    max_append_bytes: int = field(default=1 << 20, validator=ge(0))
    """The maximum total size of the entries in one Append. 0 means one entry per Append."""
    max_inflight_messages: int = field(default=256, validator=gt(0))
    """The maximum number of unacknowledged Appends per follower."""
    max_inflight_bytes: int = 16 << 20
    """The maximum total size of the entry data in one follower's unacknowledged Appends."""
    max_uncommitted_bytes: int = field(default=64 << 20, validator=gt(0))
    """The maximum total size of the leader's uncommitted entries.  The leader refuses proposals
    that would exceed it."""
    max_committed_bytes_per_ready: int = field(default=4 << 20, validator=gt(0))
    """The maximum total size of entries handed to the state machine but not yet applied."""
    check_quorum: bool = True
    """Whether a leader steps down if no majority responds within an election timeout
    (thesis 6.2)."""
    pre_vote: bool = True
    """Whether a node checks that it could win before it increments its term (thesis 9.6)."""
    read_only_lease: bool = False
    """Whether the leader relies on its lease for reads, instead of confirming its leadership with a
    round of heartbeats (thesis 6.4.1)."""
    disable_conf_change_validation: bool = False
    """Whether to skip checking proposed membership changes against the current configuration."""
    step_down_on_removal: bool = False
    """Whether a leader becomes a follower when it applies its own removal or demotion."""

    def __attrs_post_init__(self) -> None:
        if self.election_ticks <= self.heartbeat_ticks:
            raise ValueError("election_ticks must be greater than heartbeat_ticks")
        if self.max_inflight_bytes < self.max_append_bytes:
            raise ValueError("max_inflight_bytes must not be less than max_append_bytes")
        if self.read_only_lease and not self.check_quorum:
            raise ValueError("read_only_lease requires check_quorum: leases would not expire")
