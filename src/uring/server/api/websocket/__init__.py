"""The WebSocket API.  Start with ``session.py``: it maps each text message to its reply."""
