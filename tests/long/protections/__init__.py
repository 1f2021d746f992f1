"""Checks that each test of disk faults fails without the protection that it tests.

The tests in ``tests/raft_node/store`` damage the journal, drop LevelDB's unsynced data and fill the
disk.  ``tests/raft_node/test_ext4.py`` shuts down a real file system.  In
``tests/end_to_end/test_disks.py``, a real node's disk fills up, becomes read-only or fails a sync.
Start with ``proofs.py``.
"""
