"""The command ``uring init``: the files of a secure cluster, their renewal, and further nodes.

Start with ``folders.py``, which says which files there are.
"""
