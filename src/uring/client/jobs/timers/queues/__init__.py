"""A worker's cache of the due timers, and the order in which they start.

Start with ``fair_queue.py``.  It takes the timers without a concurrency key from ``due_queue.py``,
and the others from ``keyed_queue.py``.
"""
