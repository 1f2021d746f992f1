"""The key prefixes of schedules, which all begin with ``schedules/``.

- ``live/state/NAME``: the expression, next due time, and current and last attempts, as JSON.
- ``live/run/NAME``: exists during an attempt.
- ``live/worker/LEASE``: one key per worker.
- ``live/crashes/NAME``: the number of consecutive crashes, and when the backoff ends.
- ``history/NAME/00`` to ``19``: recent attempts.
- ``removed/NAME``: a removed Celery entry's state, which is kept for an hour.
- ``beats/``: the state of the ``uring.database`` scheduler (``core/recipes/jobs/celery_names.py``).
"""

PREFIX = "schedules/"
LIVE = f"{PREFIX}live/"
"""The prefix of the keys that are watched by every process that runs schedules."""
STATE = f"{LIVE}state/"
RUN = f"{LIVE}run/"
WORKER = f"{LIVE}worker/"
CRASHES = f"{LIVE}crashes/"
HISTORY = f"{PREFIX}history/"
REMOVED = f"{PREFIX}removed/"
"""The prefix under which a removed schedule's state is kept briefly, in case its process restarts.

It is used only for schedules whose due times come from another scheduler, such as Celery beat.
"""
