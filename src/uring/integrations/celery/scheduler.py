"""The scheduler behind ``celery beat -S uring``."""

import logging
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from threading import Event, Thread
from typing import Any

from celery import Celery, beat

from uring.client.internal import context_of
from uring.client.jobs.schedules.external import ExternalSchedules
from uring.integrations.celery.base_scheduler import BaseScheduler
from uring.integrations.celery.django_project import close_old_connections, warn_of_database_entries
from uring.integrations.celery.entry_problems import EntryProblems
from uring.integrations.celery.scheduler_thread import Ticker
from uring.integrations.celery.sender import Sender
from uring.utils.runtime.threaded import process_loop, run

log = logging.getLogger("celery.beat")


class Scheduler(BaseScheduler):
    """A Celery beat scheduler that is safe to run on several servers at the same time.

    Select it with ``celery beat -S uring``.  Whenever an entry in ``beat_schedule`` is due, one of
    the beat processes claims it and sends the task.  If that process dies while sending, another
    one retries, so a task can occasionally be sent twice.

    Beat calls each entry's ``is_due``, so solar and custom schedules work, but their ``repr`` must
    be the same in every process.  Intervals count from the last send, which a manual trigger does
    not change.  An entry that you remove and add back within an hour resumes where it left off.

    If Celery rejects a task, beat reports the error, and waits until the entry is next due.  If the
    broker fails, a ``crontab`` entry is retried only until ``beat_cron_starting_deadline``.  Beat
    exits if its access token is rejected.  On SIGTERM, it waits up to three seconds for the sends
    in progress.
    """

    def __init__(self, app: Celery[Any], *args: Any, **options: Any) -> None:
        self._running: tuple[ExternalSchedules, Sender, Ticker] | None = None
        self._schedule_file: str | None = options.get("schedule_filename")
        super().__init__(app, *args, **options)
        self._problems = EntryProblems(self._configuration, "cannot send the entry")

    @property
    def info(self) -> str:
        """The line that describes this scheduler in beat's startup banner."""
        return f"    . uring schedules -> {self._configuration.prefix}*"

    def setup_schedule(self) -> None:
        # Merge first.  The base class installs the default entries first, and the merge then
        # removes the default celery.backend_cleanup entry.
        self.merge_inplace(self.app.conf.beat_schedule)
        self.install_default_entries(self.schedule)

    def _start(self) -> None:
        prefix, ttl, client, _ = self._configuration
        create = partial(ExternalSchedules, context_of(client), prefix, ttl)
        schedules = process_loop().call(create)
        sender = Sender(self, self._send, schedules, prefix, ttl, self._problems)
        self._running = schedules, sender, Ticker(sender.tick, self._connected())

    def _tick(self) -> float:
        assert self._running is not None
        _, sender, ticker = self._running
        return ticker.tick(lambda: sender.waits_for_cluster)

    def _stop(self) -> None:
        running, self._running = self._running, None
        if running is not None:
            schedules, sender, ticker = running
            sender.is_stopping = True
            ticker.stop()
            self._problems.keep_only(())
            run(schedules.close())

    def sync(self) -> None:
        """Touch Celery's schedule file, because many liveness probes check its age."""
        if self._schedule_file:
            # uring itself does not use the file, so ignore errors such as a read-only file system.
            with suppress(OSError):
                Path(self._schedule_file).touch()

    def is_due(self, entry: beat.ScheduleEntry) -> Any:
        close_old_connections()
        return super().is_due(entry)

    def _send(self, entry: beat.ScheduleEntry) -> None:
        close_old_connections()
        super()._send(entry)

    @contextmanager
    def _connected(self) -> Iterator[None]:
        """Set up the scheduler's thread, and keep a broker connection open while it runs.

        Connecting before the first task is due lets this beat take over from another without delay.
        """
        self.app.set_current()  # Celery's current app is thread-local.
        # Look for ignored django-celery-beat entries in a thread, so that a hanging database cannot
        # delay tasks.
        stopped = Event()
        Thread(target=warn_of_database_entries, args=(self.schedule, stopped), daemon=True).start()
        try:
            self._connect()
        except Exception as error:
            log.warning("beat: Cannot connect to the broker yet: %s", error)
            self._disconnect()
        yield
        stopped.set()
        self._disconnect()
