"""Rate limits that all processes share.

Start with ``rate_limit.py``.  The algorithm is in :mod:`uring.recipes.rate_limits`.
"""
