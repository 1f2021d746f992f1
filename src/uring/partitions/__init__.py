"""Partitions of work: which worker owns which partition (docs/internals/partitions.md).

Start with ``model.py``, which lists the keys.  ``targets.py`` decides who should have each
partition, with the help of ``loads.py``, ``crashes.py`` and ``crash_isolation.py``.
``assignment.py`` turns that into a transaction, which ``keeper.py`` commits whenever workers
change.  For the API, ``views.py`` has the JSON, and ``actions.py`` what operators can do.  The code
of a worker is in :mod:`uring.client.partitions`.
"""
