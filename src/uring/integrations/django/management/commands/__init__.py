"""uring's management commands.  Start with ``uring_worker.py``."""
