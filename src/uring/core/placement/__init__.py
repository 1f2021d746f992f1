"""Placement of vnodes and partitions on their owners, as pure functions.

Start with ``minimal_moves.py``, which finds the fewest moves that give each owner its share.
``by_load.py`` places partitions whose loads differ.
"""
