"""Aliases of documented modules.  The storage code is in :mod:`uring.raft_node.store`."""
