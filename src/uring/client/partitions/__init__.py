"""Divides work among processes; see :meth:`uring.client.Client.partitions`.

Start with ``partitions.py``, which defines the public class.  ``worker.py`` manages a worker for
the lifetime of one lease, and ``owner_lookup.py`` looks up which worker owns a key.
``load_meter.py`` measures each partition's load.  ``load_reports.py`` publishes those loads for
balancing, and the worker's health for ``uring doctor``.
"""
