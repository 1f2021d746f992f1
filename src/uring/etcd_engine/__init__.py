"""The engine on top of an etcd cluster, which then stores all data instead of our own nodes.

Start with ``engine.py``.  ``keepers.py`` adds the keeper, so that any number of processes can serve
the same data side by side.
"""
