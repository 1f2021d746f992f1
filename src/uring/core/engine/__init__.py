"""The engine: the storage interface that the APIs are built on.

Start with ``interface.py``, which lists every method.  There are two implementations: the Raft node
(``raft_node``), and an engine that stores its data in etcd (``etcd_engine``).
"""
