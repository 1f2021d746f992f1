"""Serves, keeps or drops a worker's copies of vnodes, as ``rules.py`` prescribes.

Start with ``reconciler.py``.  ``listing.py`` tells the cluster about the copies, and
``unusable_copies.py`` reports those that need an operator.  ``data_search.py`` finds the data that
has no mark, such as restored files.
"""
