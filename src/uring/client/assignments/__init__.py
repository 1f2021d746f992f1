"""Assigns each named item to one worker; see :meth:`uring.client.Client.assignments`.

Start with ``assignments.py``, which defines the public class.  Leases, placement and failover are
provided by partitions.  ``follower.py`` watches the items in each partition that a worker owns, and
starts a runner for each item.  ``runner.py`` calls the user's function, passing it the Assignment
defined in ``assignment.py``.
"""
