"""The timer worker that runs in each beat process and sends delayed tasks when they are due."""

import logging
import math
import sys
import time
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from threading import Event, Lock, Thread
from typing import Any

from celery import Celery
from celery.canvas import Signature

from uring.client.internal import context_of
from uring.client.problems import Problem
from uring.client.sync import GiveUp, Run, Snooze, Timers
from uring.client.workers.error_text import describe_error
from uring.core.recipes.jobs.celery_names import delayed_tasks
from uring.integrations.celery.broker import connect_once, is_caused_by_task
from uring.integrations.celery.caller_context import Headers
from uring.integrations.celery.configuration import (
    Configuration,
    can_use_django_client,
    read_prefix,
)
from uring.integrations.celery.django_project import as_handler, close_old_connections
from uring.integrations.celery.entry_problems import subject
from uring.integrations.celery.producers import ReentrantProducers
from uring.integrations.celery.results import without_subscriptions
from uring.integrations.celery.scheduler_thread import STOP_SECONDS
from uring.integrations.celery.signatures import check_arguments, decode, decode_context
from uring.integrations.instrumentation import quietly

CONCURRENCY = 4
"""How many delayed tasks are sent at a time.  A crash can duplicate at most this many tasks."""
BACKOFF_SECONDS = (1, 30)
STALLED_SECONDS = 1.0
"""How often a task is offered to the other beats while this beat's send of it hangs."""
SENT_LATE_MAX = 1000
RESTART_SECONDS = 60.0
"""How long a failed worker rests.  A token without access to timers is valid, so this is long."""
TOKEN_CHECK_SECONDS = 1.0

log = logging.getLogger("celery.beat")


class DelayedSender:
    """Sends delayed tasks from a background thread when they are due.

    A failure in that thread does not stop beat from sending its periodic tasks.
    """

    def __init__(self, app: Celery[Any], configuration: Configuration) -> None:
        self._app = app
        self._configuration = configuration
        self._producers = ReentrantProducers.of(app)
        self._outage = Problem(context_of(configuration.client), subject(configuration))
        self._failed_at = -math.inf
        self._lock = Lock()
        self._sending: set[str] = set()
        """The IDs of the runs whose send has not returned, even if their attempt has timed out."""
        self._sent_late = deque[str](maxlen=SENT_LATE_MAX)
        """The IDs of the runs whose task was sent after their attempt had timed out or was lost.

        Their next attempt must not send it again, or a send that is always slow would never end.
        """
        self._timers: Timers | None = None
        self._stopping = Event()
        self._thread = Thread(target=self._serve, name="uring-delayed-tasks", daemon=True)
        self._thread.start()

    def supervise(self) -> None:
        """Clear the reported outage if no send has failed for twice the maximum retry delay.

        The task that failed would have been retried within that time.  Without a new failure, it
        must have been sent, perhaps by another beat, or cancelled.
        """
        if time.monotonic() > self._failed_at + 2 * BACKOFF_SECONDS[1]:
            self._outage.resolve()

    @contextmanager
    def stopping(self) -> Iterator[None]:
        """Stop claiming delayed tasks.  On exit, wait for the claimed tasks to be sent."""
        self._stopping.set()
        deadline = time.monotonic() + STOP_SECONDS
        if self._timers is not None:
            self._timers.stop()
        yield
        self._thread.join(max(0, deadline - time.monotonic()))
        self._outage.resolve()

    def _serve(self) -> None:
        """Run the worker until beat stops, and restart it after a failure."""
        tokens = context_of(self._configuration.client).configuration.token_source
        logged = None
        while not self._stopping.is_set():
            token = tokens.headers()
            try:
                self._run_worker()
            except Exception as error:
                reason = describe_error(error)
                if reason != logged and not self._stopping.is_set():
                    logged = reason
                    text = "beat: Cannot send the tasks of send_later without access to timers/: %s"
                    log.warning(text, reason)
            restart_at = time.monotonic() + RESTART_SECONDS
            # A new token in the file may have the missing permission.
            while not self._stopping.wait(TOKEN_CHECK_SECONDS):
                if tokens.headers() != token or time.monotonic() >= restart_at:
                    break

    def _run_worker(self) -> None:
        prefix, ttl, client, _ = self._configuration
        timers = client.timers(delayed_tasks(prefix), ttl=ttl)
        self._timers = timers
        handler = self._handler()
        if not self._stopping.is_set():
            timers.run(
                handler,
                concurrency=CONCURRENCY,
                retries=sys.maxsize,
                backoff=BACKOFF_SECONDS,
                time_limit=ttl,
            )

    def _handler(self) -> Callable[[Run], None]:
        """Return the timers' job.  In Django, it skips the tasks that an outbox has cancelled."""
        if not can_use_django_client(self._app, self._configuration.client):
            return self._send_once
        from uring.integrations.django import start_relay

        name = delayed_tasks(read_prefix(self._app))
        handler = as_handler(self._send_once, name, self._configuration.ttl)
        try:
            start_relay()
        except Exception as error:
            log.warning("beat: Cannot relay the outbox of timers: %s", describe_error(error))
        return handler

    def _send_once(self, run: Run) -> None:
        """Send the task, unless an earlier attempt in this beat has sent it or still tries to."""
        with self._lock:
            if run.id in self._sent_late:
                return
            is_sending = run.id in self._sending
            self._sending.add(run.id)
        if is_sending:
            self._report(run, "the broker does not respond")
            raise Snooze(STALLED_SECONDS)
        try:
            self._send(run)
            if not run.is_held:
                with self._lock:
                    self._sent_late.append(run.id)
        finally:
            with self._lock:
                self._sending.remove(run.id)

    def _send(self, run: Run) -> None:
        self._app.set_current()  # Celery's current app is thread-local.
        close_old_connections()
        try:
            signature = decode(self._app, run.data)
            context = decode_context(run.data)
            # Check every task's arguments before sending any, so that a group is never half sent.
            check_arguments(signature)
        except Exception as error:
            raise GiveUp(describe_error(error)) from error
        log.info("Scheduler: Sending delayed task %s (%s)", run.timer, signature["task"])
        try:
            self._publish(signature, context)
        except GiveUp:
            raise
        except Exception as error:
            self._report(run, describe_error(error))
            raise
        self._outage.resolve()

    def _report(self, run: Run, reason: str | None) -> None:
        self._failed_at = time.monotonic()
        with quietly(run):
            self._outage.report(f"cannot send delayed tasks: {reason}")

    def _publish(self, signature: Signature[Any], context: dict[str, Headers]) -> None:
        with self._producers.hold(context) as producer, without_subscriptions(self._app):
            connect_once(producer.connection)
            try:
                signature.apply_async(producer=producer)
            except Exception as error:
                if is_caused_by_task(error):
                    raise GiveUp(describe_error(error)) from error
                raise
