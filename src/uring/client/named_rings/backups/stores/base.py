"""The interface that a folder and a bucket offer to a backup."""

from __future__ import annotations

import math
from abc import ABC, abstractmethod
from collections.abc import Callable
from typing import Protocol

from uring.client.named_rings.backups.stores.pool import Pool
from uring.core.recipes.rings import SIZE_MAX


class Staging(Protocol):
    """The new chunks of one manifest, and that manifest.  The methods raise BackupError."""

    def add_chunk(self, name: str, data: bytes) -> None: ...

    def add_manifest(self, name: str, data: bytes) -> None: ...

    def publish(self) -> None:
        """Create the manifest, once its chunks are durable.  Raises Overtaken if it exists."""

    def discard(self) -> None: ...


class Store(ABC):
    """Names are relative, with "/" between their parts.  Any thread can call the methods.

    They raise FileNotFoundError only if the name certainly does not exist, so that an outage never
    looks like damage.  Other failures raise BackupError or OSError.
    """

    is_remote = False
    """Whether each request takes time and costs money."""
    has_late_writes = False
    """Whether a write can take effect at any later time, even after its retry has."""
    remember_seconds = 0.0
    """How long a vnode's owner may rely on what it has read."""
    prune_seconds = 0.0
    """How often a vnode that keeps changing is pruned."""
    page_names = math.inf
    """How many names one request of a listing returns."""
    advice: str
    """The remedy that a message suggests if the backup is not there."""

    def __init__(self, location: str, heartbeat: Callable[[], None], threads: int) -> None:
        self.location = location
        self.heartbeat = heartbeat
        self.transfers = Pool(threads, heartbeat, backlog=threads // 2)
        """For single files.  Its limit also bounds the memory for chunks."""
        self.tasks = Pool(threads, heartbeat, backlog=threads // 2)
        """For the work on a whole vnode, which can wait for transfers."""
        self.cleanups = Pool(threads // 4, heartbeat, backlog=SIZE_MAX)
        """Like ``tasks``, for work that nothing waits for."""

    def path_of(self, name: str) -> str:
        return f"{self.location}/{name}"

    @abstractmethod
    def list(self, folder: str = "") -> list[str]:
        """Return a folder's entries.  Those that appear or vanish meanwhile can be missing."""

    @abstractmethod
    def read(self, name: str) -> bytes: ...

    @abstractmethod
    def modified_at(self, name: str) -> float: ...

    @abstractmethod
    def write(self, name: str, data: bytes) -> None:
        """Replace a file atomically and durably."""

    @abstractmethod
    def create(self, name: str, data: bytes) -> bool:
        """Like :meth:`write`, but return False if somebody else has created the file."""

    @abstractmethod
    def delete(self, name: str) -> None:
        """Delete a file, if it exists."""

    @abstractmethod
    def sync(self, folder: str) -> None:
        """Make the changes in a folder durable."""

    @abstractmethod
    def stage(self, folder: str, number: int) -> Staging: ...

    @abstractmethod
    def check_publishing(self) -> None:
        """Raise BackupError unless :meth:`create` works.  A success is remembered."""
