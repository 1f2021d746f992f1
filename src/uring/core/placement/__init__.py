"""Deterministic algorithms that assign vnodes and partitions to their owners.

Start with ``minimal_moves.py``, which gives each owner its share of a ring with the fewest moves.
It identifies each node by a small integer, the node's *slot* (``shares.py``).  It also avoids
*clashes*, in which two replicas of a vnode end up on the same node (``replica_conflicts.py``).
``by_load.py`` is a separate algorithm that balances partitions with different loads.
"""
