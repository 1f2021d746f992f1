"""The scheduler behind ``celery beat -S uring.database``.

django-celery-beat still loads the rows and decides when they are due.  Only Celery's ``tick`` is
replaced, because the original advances an entry before sending its task, and ignores failed sends.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Mapping
from contextlib import suppress
from datetime import datetime
from typing import Any

import msgspec
from celery import Celery
from django import db
from django_celery_beat import schedulers

from uring.errors import UringError
from uring.integrations.celery.base_scheduler import BaseScheduler
from uring.integrations.celery.broker import is_refusal
from uring.integrations.celery.database.election import RETRY_SECONDS, Candidate, Term
from uring.integrations.celery.database.rows import RowEntry, install
from uring.recipes.celery_names import ACTIVE_BEAT, SENT
from uring.recipes.stored_json import decode

CONNECTION_SECONDS = 5.0
"""The minimum time to keep a database connection open, because reconnecting delays tasks."""
INSTALL_SECONDS = 0.5
RELOAD_SECONDS = 0.05
"""How long to wait before rereading a row that has changed, so that a replica can catch up."""
REMEMBERED_MAX = 1000
_OUTAGES = (db.OperationalError, db.InterfaceError)

log = logging.getLogger("celery.beat")


class DatabaseScheduler(BaseScheduler, schedulers.DatabaseScheduler):
    """Sends the periodic tasks in django-celery-beat's tables while this beat is the active one."""

    Entry = RowEntry
    max_interval: int

    def __init__(self, app: Celery[Any], *args: Any, **options: Any) -> None:
        self._candidate: Candidate | None = None
        self._term: Term | None = None
        self._is_stale = False
        self._to_install: dict[str, Any] = {}
        self._sent: dict[str, datetime] = {}
        """The latest tasks by ID.  Their rows may lack them, or lose them by a stale ``save()``."""
        super().__init__(app, *args, **{**options, "lazy": True})  # a standby writes nothing

    @property
    def info(self) -> str:
        return f"    . uring schedule -> {self._configuration.prefix}{ACTIVE_BEAT}"

    def _start(self) -> None:
        self._candidate = Candidate(self._configuration, self._prepare, self._work)

    def _tick(self) -> float:
        assert self._candidate is not None
        return self._candidate.supervise()

    def _stop(self) -> None:
        if self._candidate is not None:
            self._candidate.stop()

    # -- the rows --------------------------------------------------------------------------------

    def update_from_dict(self, mapping: Mapping[str, Any]) -> None:
        self._to_install.update(mapping)

    def _install_some(self, term: Term) -> None:
        """A long ``beat_schedule`` must not delay the first tasks after a failover."""
        deadline = time.monotonic() + INSTALL_SECONDS
        while self._to_install and time.monotonic() < deadline and term.continues():
            name = next(iter(self._to_install))
            try:
                install(self, name, self._to_install.pop(name))
            except _OUTAGES:
                raise
            except Exception:
                log.exception("beat: Cannot add %s to the database", name)

    def all_as_schedule(self) -> dict[str, RowEntry]:
        """Return the enabled entries by name, logging and skipping any invalid rows."""
        entries = {}
        for model in self.enabled_models():
            if self._term is not None and not self._term.continues():
                break
            try:
                entries[model.name] = self.Entry(model, app=self.app)
            except _OUTAGES:
                raise
            except Exception:
                log.exception("beat: Cannot use the entry %s", model.name)
        return entries

    def schedule_changed(self) -> bool:
        """Return whether the entries need reloading.

        Unlike the base class, this method lets database errors propagate.
        """
        last, self._last_timestamp = self._last_timestamp, self.Changes.last_change()  # type: ignore[has-type]
        is_stale, self._is_stale = self._is_stale, False
        return is_stale or last != self._last_timestamp

    # -- the active beat -------------------------------------------------------------------------

    def _prepare(self) -> None:
        """Raise unless this beat can reach the broker and the database."""
        try:
            self._connect()
            self.Changes.last_change()
        except Exception:
            self._disconnect()
            raise
        finally:
            db.connections.close_all()

    def _work(self, term: Term) -> None:
        self.app.set_current()  # for this thread
        self._term, self._is_stale = term, True
        try:
            stored = self._configuration.client.get(SENT + self._configuration.prefix)
            self._sent |= decode(dict[str, datetime], stored or "") or {}
            self.setup_schedule()
            self._send_due_tasks(term)
        finally:
            self._term = None
            self._disconnect()
            db.connections.close_all()

    def _send_due_tasks(self, term: Term) -> None:
        entries, next_checks, close_at = None, dict[str, float](), 0.0
        while term.continues():
            if time.monotonic() > close_at:
                db.close_old_connections()
                db.reset_queries()
                close_at = time.monotonic() + CONNECTION_SECONDS
            self._install_some(term)
            if (loaded := self.schedule) is not entries:
                entries, next_checks = loaded, dict.fromkeys(loaded, 0.0)
            now = time.time()
            for name in [name for name, at in next_checks.items() if at <= now]:
                if term.continues():
                    next_checks[name] = time.time() + self._send_if_due(term, loaded, name)
            wait = min(next_checks.values(), default=now + self.max_interval) - time.time()
            term.sleep(0 if self._to_install else max(0, min(wait, self.max_interval)))

    def _send_if_due(self, term: Term, entries: dict[str, Any], name: str) -> float:
        """Return the seconds until the entry must be asked again."""
        entry: RowEntry = entries[name]
        try:
            is_due, seconds = self.is_due(entry)
        except _OUTAGES:
            raise
        except Exception:
            log.exception("beat: Cannot tell whether %s is due", name)
            is_due, seconds = False, None
        wait: float = self.max_interval if seconds is None else seconds
        if not is_due:
            return wait
        task_id = entry.options["task_id"] = entry.task_id(self._configuration.prefix)
        now = entry._default_now()
        self._connect()
        if not entry.is_current():  # the previous beat may have recorded this task late
            self._is_stale = True
            return RELOAD_SECONDS
        if task_id in self._sent:
            wait = 0
        elif not (term.continues() and self._try_to_send(entry)):
            return RETRY_SECONDS
        entries[name] = self._record(entry, task_id, now)
        return 0 if entry.model.one_off else wait  # its next is_due() disables a one-off task

    def _try_to_send(self, entry: RowEntry) -> bool:
        """Return False if the task must be sent again.  Celery logs the error."""
        try:
            self._send(entry)
        except Exception as error:
            return is_refusal(error)
        return True

    def _record(self, entry: RowEntry, task_id: str, now: datetime) -> RowEntry:
        sent_at = self._sent.setdefault(task_id, now)
        while len(self._sent) > REMEMBERED_MAX:
            del self._sent[next(iter(self._sent))]
        try:
            return entry.record_run(sent_at)
        except Exception:
            with suppress(UringError):  # then the next beat sends a duplicate
                prefix, _, client, _ = self._configuration
                client.put(SENT + prefix, msgspec.json.encode(self._sent).decode())
            raise
