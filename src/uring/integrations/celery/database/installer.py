"""Copies the entries of ``beat_schedule`` to the database."""

import logging
from collections.abc import Mapping
from contextlib import suppress
from threading import Event, Lock, Thread
from typing import Any

from django import db

from uring.integrations.celery.configuration import Configuration
from uring.integrations.celery.database.election import RETRY_SECONDS
from uring.integrations.celery.database.rows import install
from uring.integrations.celery.entry_problems import EntryProblems

_TRANSIENT = (db.OperationalError, db.InterfaceError, db.InternalError)
"""The errors that are worth retrying: the database is locked, unreachable or read-only."""

log = logging.getLogger("celery.beat")


class Installer:
    """Writes entries to the database, and retries in the background while it is unavailable."""

    def __init__(self, scheduler: Any, configuration: Configuration) -> None:
        self._scheduler = scheduler
        self._waiting: dict[str, Any] = {}
        self._lock = Lock()
        self._stopped = Event()
        self._problems = EntryProblems(
            configuration, "cannot write the beat_schedule entry", grace=configuration.ttl
        )
        self._invalid = EntryProblems(configuration, "cannot use the beat_schedule entry")

    def install(self, entries: Mapping[str, Any]) -> None:
        with self._lock:
            is_retrying = bool(self._waiting)
            self._waiting.update(entries)
            self._install_waiting()
            if self._waiting and not is_retrying:
                Thread(target=self._retry, name="uring-beat-schedule", daemon=True).start()

    def stop(self) -> None:
        self._stopped.set()
        self._invalid.keep_only(())

    def _retry(self) -> None:
        self._scheduler.app.set_current()  # Celery's current app is thread-local.
        while self._waiting and not self._stopped.wait(RETRY_SECONDS):
            with self._lock:
                self._install_waiting()
            with suppress(Exception):  # a broken connection must not end the retries
                db.connections.close_all()
        with self._lock:
            self._problems.keep_only(() if self._stopped.is_set() else self._waiting)

    def _install_waiting(self) -> None:
        for name, fields in list(self._waiting.items()):
            try:
                install(self._scheduler, name, fields)
            except _TRANSIENT as error:
                self._problems.report(name, error)
                continue
            except Exception as error:
                log.exception("beat: Cannot add %s to the database", name)
                self._invalid.report(name, error)
            del self._waiting[name]
            self._problems.resolve(name)
