"""The client without nodes: for an ``etcd://`` address, an engine runs in the client's own loop.

Start with ``transport.py``.  ``connection.py`` passes commands to the engine, ``operations.py``
the other calls, and ``engine.py`` starts and stops it.  Only this part of the client imports
packages of the node, so it needs the whole package uring.
"""
