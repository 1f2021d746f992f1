"""Clusters whose nodes all run on this machine, for ``uring up`` and for tests.

Start with ``cluster.py``.
"""
