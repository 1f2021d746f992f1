"""Runs a cluster with all of its nodes on this machine, for ``uring up`` and for tests.

Start with ``cluster.py``.  ``server.py`` manages one node's process, which runs ``node.py``.
"""

NODES = 3
FIRST_PORT = 8081
