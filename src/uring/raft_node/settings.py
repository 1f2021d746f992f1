"""The settings of a node."""

from attrs import frozen

HISTORY_CAP_BYTES = 2 << 30
"""The default limit on the size of the change history, in bytes."""


@frozen(kw_only=True)
class NodeSettings:
    """A node's identity, timeouts and limits.  Times are in seconds."""

    node_id: int
    address: str
    version: str
    cluster_version: int
    """The highest cluster version that this release supports (see members/cluster_version.py)."""
    cluster_name: str = ""
    """The cluster's name, or an empty string if it has none."""
    tick: float = 0.05
    election: float = 1.0
    """The election timeout."""
    lost_leader: float = 0.1
    """The approximate delay before starting an election after the leader's process has exited.

    0 disables early elections, so that the node waits for the election timeout.
    """
    request_timeout: float = 5.0
    waiting_commands: int = 100_000
    waiting_bytes: int = 64 << 20
    log_entries_max: int = 100_000
    """The database is flushed to disk after this many entries have been applied.

    This limits the startup time, because a restarted node replays all entries since the last flush.
    """
    log_bytes_max: int = 1 << 50
    """The database is flushed when the journal holds this many bytes, or when it is half full."""
    trailing_entries: int = 10_000
    """The maximum number of applied entries that the log keeps for lagging followers."""
    history_entries: int | None = None
    """The maximum number of revisions that the change history keeps for watches and reads."""
    history_bytes: int | None = None
    """The maximum size of the change history, in bytes."""
    history_seconds: float = 600.0
    """How long the change history keeps a change, unless a size limit is reached first."""
    client_compacts: bool = False
    """If True, clients compact the change history, and ``history_seconds`` does not apply."""
    host: str = ""
    """The name of the machine or container."""
    data_dir: str = ""
    """The absolute path of the data directory."""
    command: str = ""
    """The shell command that restarts this node, or an empty string if it is unknown."""
    disk_reserve: int = 0
    """New data is rejected when fewer bytes than this are free on disk.  0 disables the check."""
    quota: int = 0
    """New data is rejected when the keys take more bytes than this on disk.  0 means no limit."""
