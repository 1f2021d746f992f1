"""The settings of a node."""

from __future__ import annotations

from attrs import frozen

HISTORY_CAP_BYTES = 2 << 30
"""The size of the history at the most, unless the operator has given another one."""


@frozen(kw_only=True)
class NodeSettings:
    """Identity, times (in seconds) and limits of a node."""

    node_id: int
    address: str
    version: str
    cluster_version: int
    """The cluster version that the program supports (see members/cluster_version.py)."""
    cluster_name: str = ""
    """The name of the cluster; empty if it has none."""
    tick: float = 0.05
    election: float = 1.0
    """The election time-out."""
    lost_leader: float = 0.1
    """The approximate delay before a campaign when the leader's process has ended; 0 to wait for
    the election time-out."""
    request_timeout: float = 5.0
    waiting_commands: int = 100_000
    waiting_bytes: int = 64 << 20
    log_entries_max: int = 100_000
    """The number of entries after which the database is flushed again.  A restarted node must apply
    the entries since the last flush again."""
    log_bytes_max: int = 1 << 50
    """The same for the used bytes of the journal.  A half full journal is always flushed."""
    trailing_entries: int = 10_000
    """Applied entries that stay in the log for followers, at the most."""
    history_entries: int | None = None
    """The number of revisions that are kept at the most, for watches and for reads."""
    history_bytes: int | None = None
    """The size of the changes that are kept at the most, in bytes."""
    history_seconds: float = 600.0
    """Changes are kept for this time, within those limits (see history_compaction.py)."""
    client_compacts: bool = False
    """Whether changes are kept at any age, within those limits."""
    host: str = ""
    """The name of the machine or container."""
    data_dir: str = ""
    """The absolute path of the data directory."""
    command: str = ""
    """The shell command that starts this node again; empty if it is unknown."""
    disk_reserve: int = 0
    """Bytes that must be free for new data to be accepted; 0 to check nothing."""
    quota: int = 0
    """The size of the keys on disk above which no new data is accepted; 0 for no limit."""
