"""Watches deliver every change exactly once and in order, starting at any retained revision.

Start with ``hub.py``.  A *live* watch is up to date, and receives each change as it is applied.  A
*lagging* watch reads the history in chunks called *pieces*, only as fast as its client consumes
them, so a slow client needs no queue.  Lagging watches share a cache of pieces
(``history_cache.py``).  A very large revision is sent over several reactor iterations
(``large_batches.py``).
"""

from uring.core.watch.hub import Hub
from uring.core.watch.subscription import Notification, Sink, Subscription, Watch

__all__ = ["Hub", "Notification", "Sink", "Subscription", "Watch"]
