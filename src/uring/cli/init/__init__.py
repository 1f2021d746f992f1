"""Helpers for ``uring init``, which generates, renews and extends a secure cluster's files.

Start with ``folders.py``, which describes the layout of those files.
"""
