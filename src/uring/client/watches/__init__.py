"""Watches: the changes of keys, in order and without gaps, whichever node sends them.

Start with ``watch.py``.  Recipes use ``followed_keys.py``, keys that a watch keeps up to date.
"""
