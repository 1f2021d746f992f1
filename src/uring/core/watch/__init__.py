"""Watches: every client gets each change once, in order, from any revision that is still kept.

Start with ``hub.py``.  A watch that is up to date gets a change when it is applied.  One that is
behind reads the history, one piece at a time and as fast as its client reads.  Therefore, a slow
client needs no queue.  Such watches share the pieces (``history_cache.py``).  A very large revision
is sent in several turns (``large_batches.py``).
"""

from uring.core.watch.hub import Hub
from uring.core.watch.subscription import Notification, Sink, Subscription, Watch

__all__ = ["Hub", "Notification", "Sink", "Subscription", "Watch"]
