"""Converts between JSON and requests, replies and watch events.

Start with ``replies.py``.
"""
