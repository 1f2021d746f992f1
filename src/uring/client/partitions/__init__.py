"""Partitions of work that several processes share; see :meth:`uring.client.Client.partitions`.

Start with ``partitions.py``, the public class.  ``membership.py`` is a worker under one lease, and
``owners.py`` finds the owner of the partition of a key.  ``reports.py`` tells ``uring doctor``
whether a worker works, and tells the keeper the loads that ``loads.py`` measures.
"""
