"""Partitions of work that several processes share; see :meth:`uring.client.Client.partitions`.

Start with ``shared.py``, the public class.  ``worker.py`` has the options of a worker, and
``membership.py`` a worker under one lease.  ``owners.py`` finds the owner of the partition of a
key.  ``counting.py`` has the number of partitions, and the partition of each key.  ``reports.py``
tells ``uring doctor`` whether a worker works, and the keeper the loads, from ``loads.py``.
"""
