"""The class that Celery creates, and the connection to the broker."""

from __future__ import annotations

import logging
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from threading import Event, Thread
from typing import Any

from celery import Celery, beat

from uring.client.jobs.schedules.external import ExternalSchedules
from uring.integrations.celery.configuration import configure
from uring.integrations.celery.django_project import close_old_connections, warn_of_database_entries
from uring.integrations.celery.sender import Sender
from uring.integrations.celery.ticker import Ticker
from uring.runtime.threaded import process_loop, run

log = logging.getLogger("celery.beat")


class Scheduler(beat.Scheduler):
    """Sends the tasks of ``beat_schedule``, together with the other beats of the application.

    It connects at its first tick, because Celery also creates a scheduler to print its banner.
    """

    def __init__(self, app: Celery[Any], *args: Any, **options: Any) -> None:
        self._configuration = configure(app)
        self._running: tuple[ExternalSchedules, Sender, Ticker] | None = None
        self._schedule_file: str | None = options.get("schedule_filename")
        self._error: Exception | None = None
        """The error of the last ``apply_async``, which ``apply_entry`` only logs."""
        super().__init__(app, *args, **options)

    @property
    def info(self) -> str:
        return f"    . uring schedules -> {self._configuration.prefix}*"

    def setup_schedule(self) -> None:
        # In the order of the base class, the merge would remove celery.backend_cleanup again.
        self.merge_inplace(self.app.conf.beat_schedule)
        self.install_default_entries(self.schedule)

    def tick(self, *args: Any, **options: Any) -> float:
        """Send the tasks that are due; return the seconds until the next tick."""
        if self._running is None:
            prefix, ttl, client, _ = self._configuration
            create = partial(ExternalSchedules, client._core._context, prefix, ttl)
            schedules = process_loop().call(create)
            sender = Sender(self, self._send, schedules, prefix, ttl)
            self._running = schedules, sender, Ticker(sender.tick, self._connected())
        _, sender, ticker = self._running
        return ticker.tick(lambda: sender.waits_for_cluster)

    def sync(self) -> None:
        """Touch the file of Celery's own scheduler, whose age many liveness probes check."""
        if self._schedule_file:
            with suppress(OSError):  # uring does not need the file, so the disk may be read-only
                Path(self._schedule_file).touch()

    def close(self) -> None:
        """Finish sending the current task, and leave the cluster.  Celery calls this twice."""
        running, self._running = self._running, None
        if running is not None:
            schedules, sender, ticker = running
            sender.is_stopping = True
            ticker.stop()
            run(schedules.close())
            if not self._configuration.is_shared:
                self._configuration.client.close()

    def is_due(self, entry: beat.ScheduleEntry) -> Any:
        close_old_connections()
        return super().is_due(entry)

    def apply_async(self, *args: Any, **options: Any) -> Any:
        try:
            return super().apply_async(*args, **options)
        except Exception as error:
            self._error = error
            raise

    def _send(self, entry: beat.ScheduleEntry) -> None:
        """Send a task through Celery's ``apply_entry``, which Sentry wraps.  Raise if it fails."""
        self._error = None
        try:
            close_old_connections()
            self.apply_entry(entry, producer=self._connect())
            if self._error is not None:
                raise self._error
        except Exception:
            self._disconnect()
            raise

    @contextmanager
    def _connected(self) -> Iterator[None]:
        """Connect early, so that a beat can take over immediately."""
        self.app.set_current()  # for this thread
        stopped = Event()  # a database that hangs must not delay the tasks, hence another thread
        Thread(target=warn_of_database_entries, args=(self.schedule, stopped), daemon=True).start()
        try:
            self._connect()
        except Exception as error:
            log.warning("beat: Cannot connect to the broker yet: %s", error)
            self._disconnect()
        yield
        stopped.set()
        self._disconnect()

    def _connect(self) -> Any:
        """Try each broker once.  Celery would keep trying, although another beat may succeed."""
        if "producer" not in vars(self):
            connection: Any = self.connection
            retries = len(connection.alt)
            connection.ensure_connection(max_retries=retries, interval_start=0, interval_step=0)
        return self.producer

    def _disconnect(self) -> None:
        vars(self).pop("producer", None)
        if (connection := vars(self).pop("connection", None)) is not None:
            with suppress(Exception):  # each transport has its own errors
                connection.release()
