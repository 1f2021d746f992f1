"""One owner for each named item; see :meth:`uring.client.Client.assignments`.

Start with ``assignments.py``, the public class.  Leases, placement and takeover are those of
partitions.  For each partition of a worker, ``follower.py`` watches the items, and starts a
``runner.py`` for each, which calls the user's work with an ``assignment.py``.
"""
