"""The job layer in the simulator: ``tox -e long -- sim-jobs``.

A run has one or three real nodes, and a few machines whose processes run the real client.  The seed
chooses one workload:

- ``timers.py`` makes every public call of a timer set, and ``outbox.py`` makes them in transactions
  of a real SQLite database.  ``timer_model.py`` checks both.  ``key_limits.py`` and
  ``shared_limit.py`` check their concurrency keys and rate limits.  ``give_up_calls.py`` checks
  ``on_give_up``, and ``shutdowns.py`` checks ``shutdown_timeout``.
- ``recovery.py`` reconciles timers with a table, usually after ``rewinds.py`` has taken the
  database or the cluster back.  Meanwhile, timers fall due, retry, snooze, catch up or are given
  up, and some repairs are killed.  ``repair_writes.py`` checks each change, and ``repair_model.py``
  the report and the result.  ``alarm_model.py`` checks the alarms in every run with a database.
- ``full_cluster.py`` fills a quota (``quota.py``) with jobs that fail, set timers or write keys.
  ``quota_model.py`` checks their retries and results, and ``quota_drills.py`` what still works as
  the headroom runs out.  Every twentieth seed runs it, or every seed with ``--quota``.
- ``schedules.py``, ``rate_limits.py`` and ``assignments.py`` have their own calls and checks.

Jobs succeed, fail, snooze, give up, hang, kill their process or set their own timer.  The nodes
suffer their usual faults, apart from changes of the members.  ``faults.py`` adds those of workers,
clocks, the quota and the database, and ``process.py`` loses, delays and duplicates messages.

When the faults have stopped, the run may block the workers once more, and checks that they report
it.  Then all work must finish, and only the documented permanent keys and rows may remain.
Some runs end with ``replacement.py``, where programs outlive an empty restart or a restore.

Seeds that end in 8 run ``recovery.py``; ``--without rewind`` turns its rewinds off.  If more than
one step of the counters is lost, every worker must name the right store within 30 s after the
faults.  Rewinds cover timers but not items, and a run that rewinds the cluster has no other faults
of nodes.

The models see the calls and the jobs from outside.  They look at the cluster's changes only to
learn when a concurrent or unanswered call took effect, and use none of the product's rules.
"""
