"""Starts, wakes and retries a worker's background tasks.

Start with ``claims.py``, which gives each vnode one task at a time.
"""
