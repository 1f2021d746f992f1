"""Brings a call to a node that can serve it, and its answer back.

Start with ``failover.py``, which chooses the node, and repeats calls.  ``node_transport.py`` makes
each attempt: a command (``commands.py``) goes over the shared WebSocket
(``websocket_connection.py``), and a request (``requests.py``) by HTTP.
"""
