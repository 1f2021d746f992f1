"""Keeps a cluster from returning to a folder in which a later one has issued fencing tokens.

Neither disk knows of the other, so only the user's records can show that.  A cluster that is new
to the folder is accepted, because that is how a service moves to another machine.
"""

import os
from contextlib import suppress
from pathlib import Path

from uring.cli.one_machine.folder import NodeFolder
from uring.client.local_cluster import record_cluster, recorded_clusters
from uring.core.keyspace.state_machine import StateMachine
from uring.raft_node.store.directory import DataDirectory
from uring.raft_node.store.failures import DirectoryOutdated
from uring.server.recovery.repair_commands import STOP_SUPERVISOR


def remember(directory: DataDirectory, folder: NodeFolder, alias: Path | None) -> None:
    """Record, if possible, that the directory's cluster is about to serve."""
    with suppress(OSError):
        for name in _names(folder, alias):
            record_cluster(name, *_position(directory))


def require_latest(directory: DataDirectory, folder: NodeFolder, alias: Path | None) -> None:
    """Raise DirectoryOutdated if a cluster with higher tokens has taken this one's place."""
    cluster, revision = _position(directory)
    for clusters in map(recorded_clusters, _names(folder, alias)):
        if clusters.pop(cluster, None) is not None and revision < max(clusters.values(), default=0):
            raise DirectoryOutdated(
                f"{folder.data}: a later cluster has run here in place of this one, so the node "
                "would lack its writes, and issue lower fencing tokens.  To continue with the "
                "later cluster, put it back, or mount its disk.  To continue with this disk, "
                "without the later writes and under higher fencing tokens, run "
                f'"{folder.recover_command}".  {STOP_SUPERVISOR}'
            )


def _position(directory: DataDirectory) -> tuple[str, int]:
    return directory.identity.cluster_id.hex(), StateMachine().revision(directory.state)


def _names(folder: NodeFolder, alias: Path | None) -> set[Path]:
    """A link on the way may have been missing, or have led to the later cluster's disk."""
    return {folder.data, Path(os.path.normpath(alias or folder.data))}
