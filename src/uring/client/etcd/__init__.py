"""The client without nodes: for an ``etcd://`` address, an engine runs in the client's own loop.

Start with ``transport.py``.  Only this part of the client imports packages of the node, so it needs
the whole package uring.
"""
