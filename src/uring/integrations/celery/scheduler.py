"""The class that Celery creates, and the connection to the broker."""

from __future__ import annotations

import logging
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import Any

from celery import Celery, beat

from uring.client.schedules.external import ExternalSchedules
from uring.integrations.celery.configuration import configure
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
            sender = Sender(self, schedules, prefix, ttl)
            self._running = schedules, sender, Ticker(sender.tick, self._connected())
        return self._running[2].tick()

    def close(self) -> None:
        """Finish the present sending, and leave the cluster.  Celery calls this twice."""
        running, self._running = self._running, None
        if running is not None:
            schedules, sender, ticker = running
            sender.is_stopping = True
            ticker.stop()
            run(schedules.close())
            if not self._configuration.is_shared:
                self._configuration.client.close()

    def apply_entry(self, entry: beat.ScheduleEntry, producer: Any = None) -> None:
        """Send a task.  Unlike the base class, raise if that fails, so that it is repeated."""
        log.info("Scheduler: Sending due task %s (%s)", entry.name, entry.task)
        try:
            self.apply_async(entry, producer=producer or self._connect(), advance=False)
        except Exception:
            self._disconnect()
            raise

    @contextmanager
    def _connected(self) -> Iterator[None]:
        """Connect early, so that a beat can take over at once."""
        self.app.set_current()  # for this thread
        try:
            self._connect()
        except Exception as error:
            log.warning("beat: Cannot connect to the broker yet: %s", error)
            self._disconnect()
        yield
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
