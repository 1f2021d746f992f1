"""Handles the messages of a WebSocket client, independent of the socket.

Start with ``session.py``, which maps each message to its reply.
"""
