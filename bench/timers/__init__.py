"""uring's timers, beside APScheduler 3, pgqueuer and procrastinate, all on PostgreSQL.

``workloads`` stores timers through one of the ``stores``, and starts ``worker`` to run them.
``queues`` measures the throughput of ``queue_program``.  ``scenarios`` measures asyncio workers in
particular situations, and the requests of ``request_program``.
"""
