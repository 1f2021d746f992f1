"""Partitions of work that several processes share; see :meth:`uring.client.Client.partitions`.

Start with ``partitions.py``, the public class.  ``worker.py`` is a worker under one lease, and
``owner_lookup.py`` finds the owner of the partition of a key.  ``load_reports.py`` tells ``uring
doctor`` whether a worker works, and tells the keeper the loads that ``load_meter.py`` measures.
"""
