"""The keys and the rules of locks, groups, jobs, partitions and assignments, without I/O.

Start with ``locks.py``.  Clients, nodes and tools share this package.  It is also part of the wheel
uring-client, and so imports nothing of the node.

``ephemeral_keys.py`` tells the keys of running processes from data.  A new kind of such keys is
added there, so that export, import, copy and restore leave it out.
"""
