"""The disk, thread and network interfaces that a node uses.

The server provides the real implementations, and the simulator provides fakes.
"""

from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, Protocol

from twisted.python.failure import Failure

from uring.raft_node.peers.codec import PeerMessage
from uring.raft_node.store.disk_thread import Job
from uring.raft_node.store.identity import Identity
from uring.raft_node.store.log import LogStore
from uring.raft_node.store.snapshots import SnapshotWriter
from uring.raft_node.store.state import StateStore


class Directory(Protocol):
    """An open data directory; see :class:`uring.raft_node.store.directory.DataDirectory`."""

    path: Path
    identity: Identity
    log: LogStore
    state: StateStore

    @property
    def failed(self) -> bool: ...
    def set_cluster_id(self, cluster_id: bytes, replace: bool = False) -> None: ...
    def install(self, writer: SnapshotWriter) -> Job: ...


class Thread(Protocol):
    """A worker thread that runs jobs in submission order; see ``store/disk_thread.py``."""

    last_duration: float

    def submit[T](self, fn: Callable[[], T], done: Callable[[T | Failure], None]) -> None: ...
    def wait(self, seconds: float) -> None: ...
    def busy_since(self) -> float | None: ...


class Peers(Protocol):
    """The connections to other nodes; see :class:`uring.raft_node.peers.mesh.Mesh`."""

    def set_members(self, members: Mapping[int, str]) -> None: ...
    def connected(self) -> set[int]: ...
    def problems(self) -> list[dict[str, Any]]: ...
    def send(self, to: int, messages: Sequence[PeerMessage]) -> bool: ...
    def renew(self, peer: int) -> None: ...
    def renew_all(self, but: int = 0) -> None: ...
