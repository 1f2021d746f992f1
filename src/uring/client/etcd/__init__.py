"""Lets the client use etcd directly, without uring nodes, when given an ``etcd://`` address.

In this mode, the client runs a node's storage engine in its own event loop.  This is the only part
of the client that imports server code, so it needs the full uring package.

Start with ``transport.py``.  ``connection.py`` passes key-value commands to the engine, and
``operations.py`` handles the remaining calls.  ``engine.py`` starts and stops the engine.
"""
