"""Updates django-celery-beat's rows in ways that are safe even if another beat has taken over."""

from __future__ import annotations

import uuid
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from datetime import datetime
from typing import Any, Self

from celery import Celery
from django.db import connections, router, transaction
from django_celery_beat.schedulers import ModelEntry

from uring.integrations.celery.configuration import read_ttl

_TASK_IDS = uuid.UUID("9b1d7c0e-52a4-4f3b-8e67-d0c4a5f1b283")


class RowEntry(ModelEntry):
    """A beat entry that updates its database row only if the row is unchanged since it was read."""

    def __init__(self, model: Any, app: Celery[Any] | None = None) -> None:
        self._row = _primary(type(model)).filter(
            pk=model.pk,
            enabled=True,
            last_run_at=model.last_run_at,  # before the base class replaces None
            total_run_count=model.total_run_count,
        )
        self._unchanged_row = self._row.filter(date_changed=model.date_changed)
        self._has_run = model.last_run_at is not None
        # The base class disables a row by saving all its fields, which would undo the changes of
        # others, and bring back a deleted row.
        model.save = lambda: self._save_disabled(model)
        super().__init__(model, app)

    def task_id(self, prefix: str) -> str:
        """Return the ID of the entry's next task.  Every beat computes the same ID."""
        model = self.model
        since = model.last_run_at if self._has_run else model.date_changed
        run = f"{prefix}{model.pk}/{model.total_run_count}/{since and since.timestamp()}"
        return str(uuid.uuid5(_TASK_IDS, run))

    def is_current(self) -> bool:
        return bool(self._unchanged_row.exists())

    def record_run(self, at: datetime) -> Self:
        """Record that the task was sent, and return the entry for the next run.

        The update is a single SQL statement, so that a paused beat holds no database lock.
        """
        model = self.model
        self._row.update(last_run_at=at, total_run_count=model.total_run_count + 1)
        model.last_run_at, model.total_run_count = at, model.total_run_count + 1
        return type(self)(model, self.app)

    def _save_disabled(self, model: Any) -> None:
        with _transaction(self.app, self._row.db):
            if list(self._unchanged_row.select_for_update().values_list("pk")):
                fields = ["enabled", "last_run_at", "total_run_count", "date_changed"]
                type(model).save(model, update_fields=fields)


def install(scheduler: Any, name: str, fields: Mapping[str, Any]) -> None:
    """Create or update the database row for an entry in ``beat_schedule``.

    The row is not saved if it is already up to date.  An entry that has never run measures its
    interval from ``date_changed``, so saving it on every failover would postpone its first task.
    """
    row = _primary(scheduler.Model).filter(name=name)

    def read() -> dict[str, Any]:
        return {**(row.values().first() or {}), "date_changed": None}

    with _transaction(scheduler.app, row.db):
        before = read()
        scheduler.Entry.from_entry(name, app=scheduler.app, **fields)
        transaction.set_rollback(read() == before, row.db)


def _primary(model: Any) -> Any:
    """Return all rows, from a database that does not lag."""
    return model._default_manager.using(router.db_for_write(model))


@contextmanager
def _transaction(app: Celery[Any], using: str) -> Iterator[None]:
    """If this beat is paused, PostgreSQL releases its locks by the time that another takes over."""
    with transaction.atomic(using):
        if connections[using].vendor == "postgresql":
            with connections[using].cursor() as cursor:
                limit = round(read_ttl(app) * 1000)
                cursor.execute(f"SET LOCAL idle_in_transaction_session_timeout = {limit}")
        yield
