"""Applies a worker's ``rate_limit``, to a whole set or to each concurrency key.

Start with ``grants.py``.
"""
