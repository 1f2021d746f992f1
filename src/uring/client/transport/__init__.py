"""Delivers each call to a node that can serve it, and returns the response.

Start with ``failover.py``, which chooses a node and retries failed calls.  ``node_transport.py``
makes the individual attempts.  Commands (``commands.py``) go over the shared WebSocket
(``websocket_connection.py``), and other requests (``requests.py``) go over HTTP.
"""
