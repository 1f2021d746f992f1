"""The name of :mod:`uring.raft_node.store.leveldb_binding` until release 0.5.0."""

from uring.raft_node.store.leveldb_binding import plyvel

__all__ = ["plyvel"]
