"""uring: timers, schedules and locks for Python programs, replicated by Raft.

uring decides which process does a piece of work, and when.  It also provides leader election, rate
limits, work distribution and live settings.  Programs use :mod:`uring.client`, or
:mod:`uring.integrations` to commit jobs with their Django or SQLAlchemy transactions.
"""

__version__ = "0.7.0"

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
