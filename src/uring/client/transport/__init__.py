"""Brings a call to a node that can serve it, and its answer back.

Start with ``failover.py``, which chooses the node, and repeats calls.  ``nodes.py`` makes each
attempt: a command (``commands.py``) goes over the shared WebSocket (``connection.py``), and a
request (``requests.py``) by HTTP.
"""
