"""Rate limits that all processes share.

Start with ``queue.py``.  The algorithm is in :mod:`uring.core.recipes.rate_limits`.
"""
