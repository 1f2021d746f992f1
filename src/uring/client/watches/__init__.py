"""Watches, which deliver changes to keys in order and without gaps, even across a failover.

Start with ``watch.py``.  Recipes use ``followed_keys.py`` to keep a local copy of keys up to date.
"""
