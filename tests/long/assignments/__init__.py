"""Tests of assignments on real workers: ``tox -e long -- assignments``.

The run uses the harness in ``tests.long.partitions``, and has two scenarios:

- ``steady`` checks the times given in tests/long/README.md, and verifies that idle items cause no
  requests.
- ``faults`` adds, changes and removes items while workers and the leader are killed and paused. No
  two workers may hold an item at the same time or with the same fencing token, and late writes must
  be rejected. Every item must end up running with its latest data.
"""
