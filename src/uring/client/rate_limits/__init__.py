"""The client's side of :mod:`uring.core.rate_limits`.

Start with ``rate_limit.py``.
"""
