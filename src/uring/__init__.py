"""uring: a coordination service for Python programs, replicated by Raft.

It provides locks, elections, schedules, watched settings and partitions of work.  Programs use
:mod:`uring.client`.
"""

__version__ = "0.6.0"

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
