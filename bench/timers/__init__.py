"""uring's timers, beside APScheduler 3 with its job store in PostgreSQL.

``workloads`` stores timers through one of the ``stores``, and starts ``worker`` to run them.
"""
