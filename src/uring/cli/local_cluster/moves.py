"""Lets the cluster of ``uring up`` continue on other ports, unless it is a running one's copy."""

from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPException
from pathlib import Path

from uring.core.recipes.known_cluster import HEADER
from uring.errors import OtherCluster
from uring.raft_node.store.failures import DirectoryError, StoreFailed
from uring.server.recovery.moved_member import COPY_ADVICE, recorded_address
from uring.server.recovery.recover import opened

_ANSWER_SECONDS = 2.0
_ANSWER_BYTES_MAX = 4096


def move_options(data: Path, node_id: int, address: str) -> list[str]:
    """Return the options with which a node starts at ``address``.  Raises ValueError for a copy."""
    try:
        with opened(data, node_id) as directory:
            earlier = recorded_address(directory)
            cluster = directory.identity.cluster_id.hex()
    except DirectoryError, StoreFailed, ValueError:  # it is new, or the node will explain
        return []
    if earlier is None or earlier == address:
        return []
    # A node compares the ID before it asks for a token, and another program refuses neither ID.
    if _is_refused(earlier, "0") and not _is_refused(earlier, cluster):
        raise ValueError(
            f"the cluster in {data.parent} is already running at {earlier}, from another folder.  "
            "One is a copy, and the two would mix their members.  To use this folder, stop the "
            f"other one.  {COPY_ADVICE}"
        )
    return [f"--moved-from={earlier}"]


def _is_refused(address: str, cluster: str) -> bool:
    """Return whether a node at ``address`` says that it belongs to another cluster."""
    connection = HTTPConnection(address, timeout=_ANSWER_SECONDS)
    with suppress(HTTPException, OSError), closing(connection):
        connection.request("GET", "/mring", headers={HEADER: f"{cluster}:0"})
        return f'"{OtherCluster.code}"'.encode() in connection.getresponse().read(_ANSWER_BYTES_MAX)
    return False
