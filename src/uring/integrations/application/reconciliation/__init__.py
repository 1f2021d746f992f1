"""Compares timers and items with what the program expects, and repairs the differences.

Start with ``rules.py``, which says what a difference is, and ``comparison.py``, which finds them in
one set.  ``repair.py`` removes them while the program keeps changing that set, and ``writer.py``
explains why that is safe.  ``entries.py`` makes timers and items look alike.
"""
