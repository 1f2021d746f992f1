"""Keeps a worker in its ring, from its first join until it leaves.

Start with ``membership.py``.  ``joining.py`` has the steps of one join, whose result is in
``session.py``.
"""
