"""The commands of ``manage.py``.  Start with ``uring_worker.py``."""
