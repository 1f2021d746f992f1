"""Partitions of work: which worker owns which partition (docs/PARTITIONS.md).

Start with ``model.py``, which lists the keys.  ``assignment.py`` computes the owners, ``keeper.py``
commits them whenever workers change, and ``views.py`` has the JSON for the API.  The code of a
worker is in :mod:`uring.client.partitions`.
"""
