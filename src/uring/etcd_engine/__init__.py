"""The engine on top of an etcd cluster, which then stores all data instead of our own nodes.

Start with ``engine.py``, which passes requests to ``reads.py``, ``writes.py``, ``leases.py`` and
``watches.py``; these call etcd through ``grpc/``.  ``keepers.py`` adds the keeper, so that any
number of processes can serve the same data side by side.
"""
