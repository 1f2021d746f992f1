"""Tests of the Django and SQLAlchemy outbox under faults: ``tox -e long -- outbox``.

By default, 5,000 transactions change timers while processes and nodes are killed and paused.
Finally, a backlog of 10,000 outbox rows is sent to the cluster. Read ``__main__.py`` first.
"""

NAMES, TIMERS, BACKLOG = 200, "mixed", "backlog"
ITEMS = "accounts"
TTL_SECONDS = 2
