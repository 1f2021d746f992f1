"""Partitions of work: which worker owns which partition (docs/internals/partitions.md).

Start with ``model.py``, which lists the keys.  ``balancing.py`` decides who should have each
partition, with the help of ``loads.py``, ``probation.py`` and ``crash_isolation.py``.
``ownership_changes.py`` turns that into a transaction, which ``keeper.py`` commits whenever workers
change.  For the API, ``views.py`` has the JSON, and ``operator_actions.py`` what operators can do.
The code of a worker is in :mod:`uring.client.partitions`.
"""
