"""The readiness check of a Django project's web processes and workers."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import TypeVar

from uring.client.health import Health
from uring.integrations.django.backend import DjangoBackend
from uring.integrations.django.lazy_client import client
from uring.integrations.django.lent_connections import (
    call_in_thread,
    outside_transaction,
    with_reconnect,
)
from uring.integrations.django.outbox import used_databases, used_outboxes
from uring.integrations.sql.bounded_calls import WAIT_SECONDS
from uring.integrations.sql.health import database_problems

T = TypeVar("T")


def health() -> Health:
    """Check the client, the databases that jobs use, and the age of their outboxes.

    Returns a :class:`~uring.client.Health`, whose problems include those of this process's jobs and
    assignments.  A database that does not answer within three seconds counts as a problem.
    """
    found = client.health()
    problems = list(found.problems)
    for alias in used_databases():
        problems += database_problems(
            DjangoBackend(alias), used_outboxes(alias), partial(_call, alias)
        )
    return Health(problems, found.notices)


def _call(alias: str, check: Callable[[], T]) -> T:
    read = partial(with_reconnect, alias, check)
    return outside_transaction(alias, partial(call_in_thread, alias, read, WAIT_SECONDS))
