"""The scheduler behind ``celery beat -S uring.database``.

django-celery-beat still loads the rows and decides when they are due.  uring replaces only Celery's
``tick``, which can lose a task: it marks an entry as run before sending the task, and ignores
failed sends.
"""

import logging
import math
import time
from collections.abc import Mapping
from datetime import datetime
from typing import Any, cast

from celery import Celery
from django import db
from django_celery_beat import schedulers

from uring.core.recipes.jobs.celery_names import ACTIVE_BEAT
from uring.integrations.celery.base_scheduler import BaseScheduler
from uring.integrations.celery.broker import is_refusal
from uring.integrations.celery.database.election import RETRY_SECONDS, Candidate, Term
from uring.integrations.celery.database.installer import Installer
from uring.integrations.celery.database.recorder import Recorder
from uring.integrations.celery.database.rows import OutdatedEntry, RowEntry
from uring.integrations.celery.entry_problems import EntryProblems
from uring.integrations.private_parts import ALL_AS_SCHEDULE, DEFAULT_NOW, SCHEDULE_CHANGED
from uring.utils.backoff import backoff_delay

CONNECTION_SECONDS = 5.0
"""The minimum time to keep a database connection open, because reconnecting delays tasks."""
RELOAD_SECONDS = 0.05
"""How long to wait before rereading a row that has changed, so that a replica can catch up."""
FRESH_SECONDS = 1.0
"""A newly elected beat reloads the rows only if it loaded them more than this many seconds ago."""
BACKOFF_MAX_SECONDS = 30.0
ASK_SECONDS = 300.0
"""The maximum interval between calls of an entry's ``is_due``.

The delay that ``is_due`` returns is capped, because older versions of Celery miscalculate it across
a daylight saving time change.
"""
_OUTAGES = (db.OperationalError, db.InterfaceError)

log = logging.getLogger("celery.beat")


class DatabaseScheduler(BaseScheduler, schedulers.DatabaseScheduler):
    """Sends the periodic tasks in django-celery-beat's tables while this beat is the active one."""

    Entry = RowEntry
    max_interval: int

    def __init__(self, app: Celery[Any], *args: Any, **options: Any) -> None:
        for overridden in ALL_AS_SCHEDULE, SCHEDULE_CHANGED:
            overridden.get(schedulers.DatabaseScheduler)  # raises if it is missing
        self._candidate: Candidate | None = None
        self._last_change: datetime | None = None
        self._is_set_up = False
        self._is_stale = False
        self._loaded: dict[str, RowEntry] | None = None
        self._loaded_at = -math.inf
        self._load_seconds = 0.0
        self._invalid_rows: dict[str, Exception] = {}
        """The errors of the rows that the last load skipped, by name."""
        self._retries: dict[str, int] = {}
        """The number of retries so far for each entry whose task could not be sent."""
        self._refused: dict[str, object] = {}
        """Maps the name of each task that Celery rejected as invalid to its row's ``date_changed``.

        The task's error stays reported until ``date_changed`` changes, which means that the row was
        edited.
        """
        # lazy=True stops the base class from setting up the schedule.  _prepare() does that later.
        super().__init__(app, *args, **{**options, "lazy": True})
        self._installer = Installer(self, self._configuration)
        self._recorder = Recorder(app, self.Model, self._configuration)
        self._problems = EntryProblems(self._configuration, "cannot send the periodic task")
        self._outdated = EntryProblems(
            self._configuration, "cannot load the periodic task", grace=self._configuration.ttl
        )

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
        self._installer.stop()

    # -- the rows --------------------------------------------------------------------------------

    def update_from_dict(self, mapping: Mapping[str, Any]) -> None:
        self._installer.install(mapping)

    def all_as_schedule(self) -> dict[str, RowEntry]:
        """Return the enabled entries by name, logging and skipping any invalid rows."""
        # django-celery-beat 2.8.0 has no enabled_models(), so fall back to the model's manager.
        enabled_models = getattr(self, "enabled_models", self.Model.objects.enabled)
        entries = {}
        self._invalid_rows = {}
        for model in enabled_models():
            try:
                entries[model.name] = self.Entry(model, app=self.app)
            except _OUTAGES:
                raise
            except Exception as error:
                log.exception("beat: Cannot use the entry %s", model.name)
                self._invalid_rows[model.name] = error
        return entries

    def schedule_changed(self) -> bool:
        """Return whether the entries need reloading.

        Unlike the base class, this method lets database errors propagate.
        """
        last = self._last_change
        self._last_change = self.Changes.last_change()
        is_stale = self._is_stale
        self._is_stale = False
        return is_stale or last != self._last_change

    def _load(self) -> dict[str, RowEntry]:
        """Return the entries, which are reloaded if necessary."""
        began = time.monotonic()
        try:
            entries = cast(dict[str, RowEntry], self.schedule)
        except Exception:
            self._is_stale = True
            raise
        if entries is not self._loaded:
            self._loaded = entries
            self._loaded_at = time.monotonic()
            self._load_seconds = self._loaded_at - began
        return entries

    def _prepare(self) -> None:
        """Check that this beat can reach the database and the broker, and raise if it cannot.

        This runs before each election.  Only the first successful call writes ``beat_schedule`` to
        the database, because writing it again would undo later edits and deletions of its rows.
        """
        self.app.set_current()  # Celery's current app is thread-local.
        try:
            last_change = self.Changes.last_change()
            if not self._is_set_up:
                self._last_change = last_change
                self._load()
                self.setup_schedule()
                self._is_set_up = True
            self._connect()
        except Exception:
            self._disconnect()
            raise
        finally:
            db.connections.close_all()

    # -- the active beat -------------------------------------------------------------------------

    def _work(self, term: Term) -> None:
        self.app.set_current()  # Celery's current app is thread-local.
        if time.monotonic() > self._loaded_at + FRESH_SECONDS:
            self._is_stale = True
        try:
            self._recorder.take_over()
            self._send_due_tasks(term)
        finally:
            self._retries.clear()
            self._problems.keep_only(())
            self._outdated.keep_only(())
            self._recorder.problems.keep_only(())
            self._disconnect()
            db.connections.close_all()

    def _send_due_tasks(self, term: Term) -> None:
        entries = None
        next_checks: dict[str, float] = {}
        close_at = 0.0
        while term.continues():
            if time.monotonic() > close_at:
                self._close_connections()
                close_at = time.monotonic() + CONNECTION_SECONDS
            # Tell the hang detector to allow extra time, because a large table is slow to load.
            term.note_progress(expected_seconds=2 * self._load_seconds)
            if (loaded := self._load()) is not entries:
                entries = loaded
                next_checks = dict.fromkeys(loaded, 0.0)
                self._review(loaded)
            now = time.time()
            for name in [name for name, at in next_checks.items() if at <= now]:
                next_checks[name] = time.time() + self._attend(term, loaded, name)
            term.note_progress()
            self._recorder.catch_up_others(loaded.values())
            wait = min(next_checks.values(), default=now + self.max_interval) - time.time()
            term.sleep(max(0, min(wait, self.max_interval)))

    def _close_connections(self) -> None:
        # Reconnect if writes are failing.  After a database failover, the old connection may point
        # to a read-only replica.
        if self._recorder.problems:
            db.connections.close_all()
        db.close_old_connections()
        db.reset_queries()

    def _review(self, entries: dict[str, RowEntry]) -> None:
        """After a reload, handle the rows that were disabled, deleted or found to be invalid."""
        self._retries = {name: count for name, count in self._retries.items() if name in entries}
        self._refused = {name: at for name, at in self._refused.items() if name in entries}
        self._problems.keep_only(entries.keys() | self._invalid_rows.keys())
        self._outdated.keep_only(entries)
        for name, error in self._invalid_rows.items():
            self._problems.report(name, error)

    def _attend(self, term: Term, entries: dict[str, RowEntry], name: str) -> float:
        """Send the entry's task if it is due, and return the seconds until the next check."""
        term.note_progress()
        entries[name] = self._recorder.catch_up(entries[name])
        try:
            wait = self._send_if_due(term, entries, name)
            if entries[name].unsaved_fields:
                self._recorder.disable(entries[name])
        # The row has changed, perhaps because the previous beat recorded a run late.  Reload it.
        # Reloading does not help while the rows come from a replica that has stopped following.
        except OutdatedEntry as error:
            self._outdated.report(name, error)
            self._is_stale = True
            return RELOAD_SECONDS
        self._outdated.resolve(name)
        is_behind = self._recorder.is_behind(entries[name])
        return min(wait, self.max_interval if is_behind else ASK_SECONDS)

    def _send_if_due(self, term: Term, entries: dict[str, RowEntry], name: str) -> float:
        entry = entries[name]
        try:
            is_due, seconds = self.is_due(entry)
        except _OUTAGES:
            raise
        except Exception as error:
            log.exception("beat: Cannot tell whether %s is due", name)
            self._problems.report(name, error)
            return self.max_interval
        wait: float = self.max_interval if seconds is None else seconds
        if is_due:
            return self._send_due(term, entries, name, wait)
        if self._refused.get(name) != entry.changed_at:
            self._problems.resolve(name)
        return wait

    def _send_due(self, term: Term, entries: dict[str, RowEntry], name: str, wait: float) -> float:
        """Send and record a due task, and return the seconds until the entry's next check.

        That is normally ``wait``, but can be less, for example to retry a failed send.
        """
        entry = entries[name]
        task_id = entry.options["task_id"] = entry.task_id(self._configuration.prefix)
        now = DEFAULT_NOW.get(entry)()
        self._connect()
        entry.check_current()
        if self._recorder.was_sent(task_id):
            entries[name] = self._recorder.record(entry, task_id, now)
            return 0
        if not term.continues():
            return wait
        error = self._try_to_send(entry)
        if error is not None and not is_refusal(error):
            retries = self._retries.get(name, 0)
            self._retries[name] = retries + 1
            delay = backoff_delay(retries, RETRY_SECONDS, BACKOFF_MAX_SECONDS)
            return min(delay, max(wait, RETRY_SECONDS))
        self._retries.pop(name, None)
        entries[name] = self._recorder.record(entry, task_id, now)
        if error is not None:
            self._refused[name] = entries[name].changed_at
        # Recheck a one-off task immediately, because its next is_due() call disables it.
        return 0 if entry.model.one_off else wait

    def _try_to_send(self, entry: RowEntry) -> Exception | None:
        """Send the entry's task.  If that fails, return the error, which Celery has logged."""
        try:
            self._send(entry)
        except Exception as error:
            self._problems.report(entry.name, error)
            return error
        self._problems.resolve(entry.name)
        return None
