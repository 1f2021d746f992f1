"""Updates django-celery-beat's rows, without waiting for locks or undoing others' changes."""

import uuid
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from datetime import datetime
from typing import Any, Self

from celery import Celery
from django.db import connections, router, transaction
from django.utils import timezone
from django_celery_beat.schedulers import ModelEntry

from uring.core.recipes.stored_json import Stored
from uring.integrations.celery.configuration import read_ttl
from uring.integrations.private_parts import NO_CHANGES

LOCK_WAIT_MS = 20
"""How long a write waits for a database lock.  Beat cannot send tasks while it waits."""

_TASK_IDS = uuid.UUID("9b1d7c0e-52a4-4f3b-8e67-d0c4a5f1b283")
_STATE_FIELDS = ("enabled", "last_run_at", "total_run_count", "date_changed")


class OutdatedEntry(Exception):
    """The entry's row was changed or deleted after it was read."""


class LastRun(Stored, frozen=True):
    """A row's ``last_run_at`` and ``total_run_count`` after its task was sent."""

    at: datetime
    count: int


class RowEntry(ModelEntry):
    """A beat entry that detects changes to its row, and never saves the row implicitly."""

    def __init__(self, model: Any, app: Celery[Any] | None = None) -> None:
        # Copy the fields before calling the base class, which fills in last_run_at if it is None.
        self._stored = {name: getattr(model, name) for name in _STATE_FIELDS}
        self._has_run = model.last_run_at is not None
        self.unsaved_fields: set[str] = set()
        """The fields that django-celery-beat tried to save when it disabled the entry, if any."""
        # The base class disables a row by calling model.save().  Intercept that call, because it
        # could block on a row lock, overwrite concurrent changes, or recreate a deleted row.
        model.save = self._defer_save
        super().__init__(model, app)

    @property
    def changed_at(self) -> object:
        return self._stored["date_changed"]

    def task_id(self, prefix: str) -> str:
        """Return the ID of the entry's next task.  Every beat computes the same ID."""
        model = self.model
        since = model.last_run_at if self._has_run else model.date_changed
        run = f"{prefix}{model.pk}/{model.total_run_count}/{since and since.timestamp()}"
        return str(uuid.uuid5(_TASK_IDS, run))

    def check_current(self) -> None:
        """Raise OutdatedEntry if the row has changed since it was loaded or last saved."""
        row = self._row()
        # The database recognizes the times that this beat has saved, but not always the ones that
        # it has loaded: SQLite compares them as text, and a naive time can be ambiguous.
        if row.filter(**self._stored).exists():
            return
        if row.values(*_STATE_FIELDS).first() != self._stored:
            raise OutdatedEntry("the row in the primary database differs from the loaded one")

    def after(self, run: LastRun) -> Self:
        """Return the entry for the run that follows ``run``.  The row is not updated."""
        self.model.last_run_at = run.at
        self.model.total_run_count = run.count
        following = type(self)(self.model, self.app)
        following._stored = self._stored
        return following

    def save_run(self, run: LastRun) -> None:
        self._stored.update(save_run(self.app, type(self.model), self.model.pk, run))

    def save_disabled(self) -> None:
        with _transaction(self.app, self._row()):
            self.check_current()
            # no_changes stops django-celery-beat from updating its global "last changed" row.  That
            # update would make this beat reload all rows for nothing, and would block on any open
            # transaction that has saved a periodic task.
            if NO_CHANGES.find(self.model) is not None:
                NO_CHANGES.set(self.model, True)
            type(self.model).save(self.model, update_fields=self.unsaved_fields)
        self.unsaved_fields = set()

    def _defer_save(self, *args: Any, update_fields: Iterable[str] | None = None, **_: Any) -> None:
        self.unsaved_fields.update(_STATE_FIELDS, update_fields or ())

    def _row(self) -> Any:
        return _primary(type(self.model)).filter(pk=self.model.pk)


def save_run(app: Celery[Any], model: Any, pk: object, run: LastRun) -> dict[str, Any]:
    """Record ``run`` in a row, unless another beat has done so.  Return the new field values."""
    # Update date_changed too, as django-celery-beat's own scheduler does.  If the task is disabled
    # and enabled again, it loses last_run_at, and its next run is computed from date_changed.
    values = {"last_run_at": run.at, "total_run_count": run.count, "date_changed": timezone.now()}
    row = _primary(model).filter(pk=pk)
    with _transaction(app, row):
        # Update the row only if its run count is behind.  Exclude disabled one-off tasks, which
        # always appear to be behind, because disabling them resets total_run_count.
        behind = row.filter(total_run_count__lt=run.count).exclude(one_off=True, enabled=False)
        behind.update(**values)
    return values


def install(scheduler: Any, name: str, fields: Mapping[str, Any]) -> None:
    """Create or update the database row for an entry in ``beat_schedule``.

    The row is not saved if it is already up to date.  An entry that has never run measures its
    interval from ``date_changed``, so saving it on every start would postpone its first task.
    """
    row = _primary(scheduler.Model).filter(name=name)

    def read() -> dict[str, Any]:
        return {**(row.values().first() or {}), "date_changed": None}

    with _transaction(scheduler.app, row):
        _lock(_primary(scheduler.Changes))
        before = read()
        scheduler.Entry.from_entry(name, app=scheduler.app, **fields)
        transaction.set_rollback(read() == before, row.db)


def _primary(model: Any) -> Any:
    """Return a manager for ``model`` that uses the primary database, not a lagging replica."""
    return model._default_manager.using(router.db_for_write(model))


@contextmanager
def _transaction(app: Celery[Any], rows: Any) -> Iterator[None]:
    """Lock ``rows`` in a transaction.  Raise a database error instead of waiting for a lock."""
    connection = connections[rows.db]
    with _short_busy_timeout(connection), transaction.atomic(rows.db):
        if connection.vendor == "postgresql":
            # The idle timeout ensures that if this process freezes inside the transaction,
            # PostgreSQL releases its locks by the time another beat takes over.
            idle_ms = round(read_ttl(app) * 1000)
            with connection.cursor() as cursor:
                cursor.execute(
                    "SELECT set_config('idle_in_transaction_session_timeout', %s, true),"
                    " set_config('lock_timeout', %s, true)",
                    [str(idle_ms), str(LOCK_WAIT_MS)],
                )
        _lock(rows)
        yield


def _lock(rows: Any) -> None:
    features = connections[rows.db].features
    if features.has_select_for_update:
        list(rows.select_for_update(nowait=features.has_select_for_update_nowait).values("pk"))


@contextmanager
def _short_busy_timeout(connection: Any) -> Iterator[None]:
    """On SQLite, limit the wait for the write lock to ``LOCK_WAIT_MS`` inside the block.

    SQLite's timeout applies to the whole connection, so the previous value is restored afterwards.
    """
    if connection.vendor != "sqlite":
        yield
        return
    with connection.cursor() as cursor:
        (previous,) = cursor.execute("PRAGMA busy_timeout").fetchone()
        cursor.execute(f"PRAGMA busy_timeout = {LOCK_WAIT_MS}")
    try:
        yield
    finally:
        with connection.cursor() as cursor:
            cursor.execute(f"PRAGMA busy_timeout = {previous}")
