"""Fault injection on real nodes: ``tox -e long -- faults``.

The test runs three or five nodes, each with its own network address and ext4 file system.
A seed reproduces the faults, but not their exact timing. The ``--rapid`` option shortens the
election timeout and injects a fault after every ten writes. ``--only`` accepts these faults:

- ``kill``, ``killloop``: some or all nodes receive SIGKILL, once or five times in a row.
- ``restart``: nodes receive SIGTERM one after another.
- ``pause``, ``stutter``: nodes are paused, once for up to four seconds or briefly twelve times.
- ``transfer``, ``replace``, ``rejoin``: leadership is transferred, a new node replaces a member, or
  a member loses its data and rejoins.
- ``power``, ``blackout``: the file systems of some or all nodes are shut down abruptly.
- ``copy``: a node restarts from a copy of its directory, made while it was paused.
- ``full``: a node's disk fills up.
- ``damage``: a LevelDB file is corrupted or truncated. The node must start normally, or exit with a
  one-line error.
- ``partition``, ``oneway``, ``partial``, ``unplug``: the network fails between two groups of nodes,
  in one direction, between two nodes, or for a single node.
- ``loss``, ``delay``, ``slow``: packets are lost, delayed, reordered or throttled.
- ``clock``: wall clocks jump by anything from seconds to years.

During the faults, twelve clients read, write and delete keys through all nodes, and two watches
run. Every 12 to 25 seconds, the test suspends the faults. Within a minute, all members must then
serve reads and agree on the leader and the membership. At the end, the test checks that:

- all nodes have the same data and the same state digest;
- two independent checkers find each key's history linearizable (``checks.py`` and
  ``tests/long/sim/linearizable.py``);
- the watches received every change once and in order;
- no process exited unexpectedly, and no response had status 500.

The test plots faults, leaders and calls in ``timeline.html``, and keeps the logs and data after a
failure.  Without root or user namespaces, pass ``--plain`` to use loopback and the machine's disk,
and to skip unsupported faults.  To verify that the test detects data loss, disable syncing with
``--only power --preload libeatmydata.so``.
"""
