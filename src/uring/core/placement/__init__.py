"""Deterministic algorithms that assign vnodes and partitions to their owners.

Start with ``minimal_moves.py``, which gives each owner its share of a ring with the fewest moves.
``shares.py`` defines slots and loads, and ``replica_conflicts.py`` defines clashes.  ``by_load.py``
is a separate algorithm that balances partitions with different loads.
"""
