"""The WebSocket transport.  ``request_handlers/websocket`` handles the messages.

Start with ``protocol.py``, which serves one connection.
"""
