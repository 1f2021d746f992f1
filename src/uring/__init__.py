"""uring: timers, schedules and locks for Python programs, replicated by Raft.

uring decides which process does a piece of work, and when.  It also provides leader election, rate
limits, work distribution and live settings.  Programs use :mod:`uring.client`, or
:mod:`uring.integrations` to commit jobs with their Django or SQLAlchemy transactions.

Jobs (timers and schedules) are in these packages, from the program down to the node:

- ``integrations/django``, ``sqlalchemy`` and ``celery``: each framework's API and settings.
- ``integrations/application``: the registry, worker and sets behind Django and SQLAlchemy.
- ``integrations/sql``: the outbox, atomic jobs and the fence table.
- ``client/jobs``: the workers that claim and run jobs.  Items are in ``client/assignments``.
- ``core/recipes``: the keys, stored values and rules that workers and nodes share.
- ``request_handlers``: the routes that list, pause and cancel jobs.

Everything else:

- ``client``: the blocking, asyncio and Twisted clients, with locks, partitions and rate limits.
- ``cli``: the ``uring`` command.  ``testing``: temporary nodes and the pytest plugin.
- ``server``: a node's options and startup.  ``server/api`` has its protocols and the dashboard.
- ``raft_node``: consensus, membership, the disk and backups.  ``etcd_engine`` uses etcd instead.
- ``core``: the replicated keyspace, watches, tokens, and the diagnoses of ``uring doctor``.
- ``utils``: event loops, connections and parsers.
"""

__version__ = "0.10.1"
__path__.append(f"{__path__[0]}/_aliases")

TYPE_CHECKING = False  # importing ``typing`` would slow down every command
if not TYPE_CHECKING:  # or type checkers would accept any name

    def __getattr__(name: str) -> type:
        """Resolve Celery's scheduler ``uring.database``.

        An entry point is not enough: django-celery-beat's admin imports the name in the settings.
        """
        if name != "database":
            raise AttributeError(f"module 'uring' has no attribute {name!r}")
        from uring.integrations.celery.database import DatabaseScheduler

        return DatabaseScheduler
