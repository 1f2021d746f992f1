"""Clears the alarms after a repair, and names the sets for which that proves nothing."""

from __future__ import annotations

from collections.abc import Collection
from contextlib import nullcontext, suppress
from typing import Any

from uring.core.recipes.celery_names import DELAYED_TASKS
from uring.integrations.application.base import Application
from uring.integrations.sql.divergence.detector import Detector, is_enabled
from uring.integrations.sql.divergence.rows import CounterRows, Unusable


def unchecked_sets(application: Application[Any]) -> list[str]:
    """Return the names of the sets that have no ``expected`` function."""
    # Only a process that sends Celery's delayed tasks declares their set, but its counter shows it.
    delayed = set()
    for backend in application.used_databases():
        with suppress(Unusable):
            for name, row in CounterRows(backend).read().items():
                if name.endswith(DELAYED_TASKS) and row.label.prefix == backend.prefix:
                    delayed.add(name.removeprefix(backend.prefix))
    return application.registry.sets_without_expectation(delayed)


def clear_alarms(application: Application[Any], kept: Collection[str]) -> None:
    """End the alarms of the declared sets, except for those with the outbox names ``kept``."""
    used = application.used_databases()
    for backend in filter(is_enabled, application.databases()):
        names = application.sets_in(backend)
        # A database that the program is not known to use may be a replica, or may be down.
        with nullcontext() if backend in used else suppress(Exception):
            detector = backend.wait(Detector.of(backend))
            backend.wait(detector.clear(names.difference(kept), is_used=backend in used))
