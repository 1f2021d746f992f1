"""A node's background work: expiring leases, compaction, and keeping disk space free.

Start with ``lease_expiry.py`` for leases, and with ``log_compaction.py`` for the disk.
"""
