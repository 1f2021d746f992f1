"""Compares timers and items with what the program expects, and repairs the differences.

Start with ``comparison.py``, which finds the differences in one set.  ``repair.py`` removes them
while the program keeps changing that set, and ``entries.py`` makes timers and items look alike.
"""
