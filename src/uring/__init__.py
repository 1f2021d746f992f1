"""uring: a coordination service for Python programs, replicated by Raft.

It provides locks, elections, schedules, watched settings and partitions of work.  Programs use
:mod:`uring.client`.
"""

__version__ = "0.5.0"
