"""Rings: work is divided into vnodes, and each vnode belongs to one node (docs/reference/ring.md).

Start with ``model.py``, which lists the keys of a ring and reads them.  ``plans.py`` computes the
assignment after a change of the nodes, and ``handoffs.py`` moves a vnode from one worker to
another.  Both are pure functions that return a transaction.  ``rings.py`` reads a ring, calls them,
and commits the result.  ``events.py`` and ``views.py`` produce the JSON for clients.
"""
