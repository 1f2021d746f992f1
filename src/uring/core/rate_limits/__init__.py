"""Rate limits that all processes share: a client's callers, and a node's REST requests.

Start with ``queue.py``.  The algorithm is in :mod:`uring.core.recipes.rate_limits`.  This package
also ships in the uring-client wheel, so it must not import any node code.
"""
