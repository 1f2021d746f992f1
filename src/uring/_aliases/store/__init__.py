"""Aliases of documented modules.  The storage code is in :mod:`uring.raft_node.store`.

Start with ``leveldb_binding.py``.
"""
