"""An engine that stores all data in an etcd cluster, instead of in uring's own Raft nodes.

Start with ``engine.py``, which dispatches requests to ``reads.py``, ``writes.py``, ``leases.py``
and ``watches.py``.  Those modules call etcd through ``grpc/``.  Any number of processes can serve
the same data, so ``keepers.py`` elects one of them to maintain partition assignments and hash
rings.
"""
