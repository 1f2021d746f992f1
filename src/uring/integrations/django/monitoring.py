"""The functions that report on all of a Django project's databases, and relay their outboxes."""

from django.db import DEFAULT_DB_ALIAS, connections

from uring.client import Health
from uring.integrations.django.backend import DjangoBackend, check_alias
from uring.integrations.django.databases import is_supported
from uring.integrations.django.project import project
from uring.integrations.sql.outbox import total_backlog
from uring.integrations.sql.outbox_table import Backlog


def health() -> Health:
    """Check the client, the databases that jobs use, and the age of their outboxes.

    Returns a :class:`~uring.client.Health`, whose problems include those of this process's jobs and
    assignments.  A database that does not answer within three seconds counts as a problem.
    """
    return project.health()


def backlog(using: str = DEFAULT_DB_ALIAS) -> Backlog:
    """Report the committed timer and item changes that have not reached the cluster yet.

    Returns a named tuple with the number of pending changes in the database ``using`` as ``size``,
    and the age of the oldest one in seconds as ``age``.

    While the cluster's disk is full, cancelled timers are still deleted, but their cancellations
    count as pending until there is space.
    """
    check_alias(using)
    # Changes on an unsupported database bypass the outbox.
    if not is_supported(connections[using]):
        return Backlog(0, 0.0)
    return total_backlog(project.outboxes(DjangoBackend(using)))


def start_relay() -> None:
    """Start sending leftover changes from every database's outbox to the cluster.

    The relay runs in the background until the client is closed.  ``manage.py uring_worker`` starts
    it automatically, so call this only in other long-running processes.
    """
    project.start_relays()
