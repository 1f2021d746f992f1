"""The WebSocket transport.  The messages are handled in ``request_handlers/websocket``.

Start with ``protocol.py``, which serves one connection.
"""
