"""The base class of both beat schedulers, which handles settings, delayed tasks and the broker."""

import logging
from contextlib import suppress
from typing import Any

from celery import Celery, beat

from uring.integrations.celery.broker import connect_once, lacks_confirms
from uring.integrations.celery.configuration import configure
from uring.integrations.celery.delayed_sender import DelayedSender

log = logging.getLogger("celery.beat")


class BaseScheduler(beat.Scheduler):
    """The base class of uring's beat schedulers.

    A scheduler does not connect until its first tick, because Celery also creates an instance just
    to print its banner.
    """

    def __init__(self, app: Celery[Any], *args: Any, **options: Any) -> None:
        self._configuration = configure(app)
        self._delayed: DelayedSender | None = None
        self._error: Exception | None = None
        """The last exception from ``apply_async``, kept because ``apply_entry`` only logs it."""
        super().__init__(app, *args, **options)

    def tick(self, *args: Any, **options: Any) -> float:
        if self._delayed is None:
            self._check_confirms()
            self._delayed = DelayedSender(self.app, self._configuration)
            self._start()
        self._delayed.supervise()
        return self._tick()

    def close(self) -> None:
        """Finish sending the current tasks, and disconnect from the cluster.

        This method must be idempotent, because Celery calls it twice.
        """
        delayed, self._delayed = self._delayed, None
        if delayed is not None:
            with delayed.stopping():
                self._stop()
            if not self._configuration.is_shared:
                self._configuration.client.close()

    def _check_confirms(self) -> None:
        # A transport that cannot be loaded is reported by the first attempt to connect.
        with suppress(Exception), self.app.connection_for_write() as connection:
            if lacks_confirms(connection):
                log.warning(
                    "beat: RabbitMQ does not confirm tasks, so they can be lost silently. Use a "
                    "pyamqp:// URL, and do not turn off confirm_publish in broker_transport_options"
                )

    def _start(self) -> None:
        raise NotImplementedError

    def _tick(self) -> float:
        raise NotImplementedError

    def _stop(self) -> None:
        raise NotImplementedError

    def apply_async(self, *args: Any, **options: Any) -> Any:
        """Send a task as Celery does, but save any error, because ``apply_entry`` swallows it."""
        try:
            return super().apply_async(*args, **options)
        except Exception as error:
            self._error = error
            raise

    def _send(self, entry: beat.ScheduleEntry) -> None:
        """Send the entry's task, and raise an exception if that fails.

        Sentry instruments Celery's ``apply_entry``, so call that method.  It only logs errors, so
        :meth:`apply_async` saves them in ``_error``.
        """
        self._error = None
        try:
            self.apply_entry(entry, producer=self._connect())
            if self._error is not None:
                raise self._error
        except Exception:
            self._disconnect()
            raise

    def _connect(self) -> Any:
        if "producer" not in vars(self):
            connect_once(self.connection)
        return self.producer

    def _disconnect(self) -> None:
        vars(self).pop("producer", None)
        if (connection := vars(self).pop("connection", None)) is not None:
            with suppress(Exception):  # Each broker transport raises its own exception types.
                connection.release()
