"""Power cuts during LevelDB's compactions and during snapshots: ``tox -e long -- power-cuts``.

Three nodes have an ext4 file system each, which needs root and loop devices.  The run fills the
first node with ``--megabytes`` of scattered keys, or restores it from ``--backup``, and then adds
the other two.  Clients create, overwrite and delete keys throughout.

Half of the ``--cuts`` hit a compaction, and half a follower that receives a snapshot or replaces
its database with one.  Every other cut takes all three nodes, so that none can restore another's
data.  The nodes are paused just before a cut, and the cut counts only if their files then show the
compaction or the snapshot (``activity.py``).

At the end, the run checks that:

- every acknowledged transaction is read back, and every other one is whole or absent;
- the keys of the backup are unchanged, so it must have no leases, and no tokens either;
- all nodes have the same state digest, and none has exited by itself.

Allow eight times the store's size on disk, and a gigabyte more.  To verify that the run detects a
loss, disable syncing with ``--preload libeatmydata.so``.  Start with ``campaign.py``.
"""
