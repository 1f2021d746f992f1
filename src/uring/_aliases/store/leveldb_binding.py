"""An alias of :mod:`uring.raft_node.store.leveldb_binding`."""

from uring.raft_node.store.leveldb_binding import plyvel

__all__ = ["plyvel"]
