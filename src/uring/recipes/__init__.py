"""The keys and the rules of locks, elections and schedules, without input and output.

Start with ``locks.py``, which clients, nodes and tools share.  It is also part of the package
uring-client, and so imports nothing of the node.

``running_keys.py`` tells the keys of running processes from data.  A new kind of such keys is added
there, so that export, import, copy and restore leave it out.  ``schedule_views.py`` has the JSON of
schedules for the API.
"""
