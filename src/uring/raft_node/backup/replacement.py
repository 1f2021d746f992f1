"""Decides whether another cluster's backups are superseded, or a sign that data was lost."""

from uring.core.keyspace.successor_revision import clock_revision
from uring.raft_node.backup.backup_file import Manifest
from uring.raft_node.members.succession import Succession, has_record


def has_replaced(cluster: str, revision: int, own: Succession, other: Manifest) -> bool:
    """Return whether ``cluster`` has replaced the cluster whose newest backup is ``other``."""
    if cluster in other.succession.clusters:
        return False
    # A restore by an earlier release shows only in the revision, which it derived from the clock.
    if own.including(cluster, revision).revision > clock_revision(other.taken):
        return True
    # A cluster that made backups afterwards was not replaced, but copied.
    if other.taken > own.at or not own.clusters:
        return False
    # Restoring a backup twice, or undoing a restore, gives two clusters with a common predecessor.
    is_related = not own.clusters.isdisjoint({other.cluster, *other.succession.clusters})
    return is_related or not has_record(other.cluster)
