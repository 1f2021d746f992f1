"""Requests and replies as JSON, shared by REST and WebSocket.

Start with ``kv.py``, which has the commands for keys with their limits and replies.
"""
