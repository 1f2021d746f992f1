"""Fault injection on real nodes: ``tox -e faults``.

The test runs three or five nodes, each with its own network address and ext4 file system.
docs/internals/testing.md lists the faults. A seed reproduces the faults, but not their exact
timing. The ``--rapid`` option shortens the election timeout and injects a fault after every ten
writes.

During the faults, twelve clients read, write and delete keys through all nodes, and two watches
run. Every 12 to 25 seconds, the test suspends the faults. Within a minute, all members must then
serve reads and agree on the leader and the membership. At the end, the test checks that:

- all nodes have the same data and the same state digest;
- two independent checkers find each key's history linearizable (``checks.py`` and
  ``tests/long/sim/linearizable.py``);
- the watches received every change once and in order;
- no process exited unexpectedly, and no response had status 500.
"""
