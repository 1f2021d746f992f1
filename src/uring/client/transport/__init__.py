"""Delivers each call to a node that can serve it, and returns the response.

Start with ``failover.py``, which chooses a node and retries failed calls.  ``node_transport.py``
makes the individual attempts.  Commands (``commands.py``) go over the shared WebSocket
(``websocket_connection.py``), and other requests (``requests.py``) go over HTTP.

A client without endpoints may find its cluster only later; see ``destination.py``.

Each event loop has its own transport.  A ``put`` on the blocking client takes this path:

- ``client/sync/generated.py`` submits ``KeyCalls.put`` to the event loop and blocks.
- ``KeyCalls.put`` checks the arguments and builds a ``Command`` with an idempotency key.
- ``Transport.ask_once`` adds a stamp, and tries one node after another until the timeout expires.
- ``NodeTransport`` sends the command, and ``multiplexer.py`` matches the reply to it by number.  If
  a proxy blocks WebSockets, the command is sent over REST.
- ``utils/runtime/connector.py`` opens a connection if necessary.
"""
