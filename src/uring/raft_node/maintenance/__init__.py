"""Work that a node does by itself: it ends leases, compacts, and keeps disk space free.

Start with ``lease_expiry.py`` for leases, and with ``log_compaction.py`` for the disk.
"""
