"""Elects the active beat, and makes it resign if it fails or hangs."""

import logging
import math
import time
from collections.abc import Callable
from concurrent.futures import CancelledError
from contextlib import suppress
from threading import Event, Thread

from uring.client.internal import context_of
from uring.client.jobs.clock import JobClock
from uring.client.problems import Problem
from uring.client.sync import Leadership
from uring.client.workers.error_text import describe_error
from uring.client.workers.joining import final_error
from uring.core.recipes.jobs.celery_names import ACTIVE_BEAT, ELECTION
from uring.errors import UringError
from uring.integrations.celery.configuration import Configuration
from uring.integrations.celery.entry_problems import subject
from uring.integrations.celery.scheduler_thread import STOP_SECONDS
from uring.utils.runtime.threaded import process_loop, run

HEARTBEAT_SECONDS = 5
CHECK_SECONDS = 0.5
"""How often the main thread checks whether the active beat is hanging."""
RETRY_SECONDS = 1.0
RECOVERY_SECONDS = 3.0
"""How long a beat must run without a failure before it is reported as healthy again.

Winning an election does not prove that it has recovered, because some failures occur only later.
"""

log = logging.getLogger("celery.beat")


class Term:
    """A period during which this beat is the active one.

    During its term, the beat runs a heartbeat schedule whose job does nothing.  The command line,
    dashboard and alerts use that schedule to show which beat, if any, is active.
    """

    def __init__(
        self, configuration: Configuration, leadership: Leadership, clock: JobClock
    ) -> None:
        prefix, self._ttl, client, _ = configuration
        self._leadership = leadership
        self._clock = clock
        self._progress_at = time.monotonic()
        self._heartbeat = client.schedule(
            prefix + ACTIVE_BEAT, every=HEARTBEAT_SECONDS, ttl=self._ttl
        )

    @property
    def hangs(self) -> bool:
        return time.monotonic() > self._progress_at + self._ttl

    def begin(self) -> None:
        self._heartbeat.start(lambda _: None)
        # Trigger the first heartbeat in another thread, so that it does not delay the first tasks.
        Thread(target=self._announce, daemon=True).start()

    def _announce(self) -> None:
        # Ignore errors, because the next regular heartbeat also announces that this beat is active.
        with suppress(UringError, CancelledError):
            self._heartbeat.trigger()

    def note_progress(self, expected_seconds: float = 0) -> None:
        """Reset the watchdog before a step that should take about ``expected_seconds``.

        The beat counts as hanging if the step overruns that time by more than ``uring_ttl``.
        """
        self._progress_at = time.monotonic() + expected_seconds

    def continues(self) -> bool:
        """Return whether this beat is still active."""
        self.note_progress()
        _check_clock(self._clock)
        return self._leadership.is_held

    def sleep(self, seconds: float) -> None:
        self._progress_at = math.inf
        self._leadership.wait_lost(seconds)

    def end(self) -> None:
        self._heartbeat.stop()
        self._leadership.release()


class Candidate:
    """Campaigns in the background to become the active beat, and calls ``work`` when elected.

    A campaign starts only after ``prepare`` succeeds.  If ``work`` raises, for example because the
    database or broker is unreachable, this beat resigns so that another can try.  Both functions
    run outside the main thread, so that Celery's signal handler does not interrupt them.
    """

    def __init__(
        self,
        configuration: Configuration,
        prepare: Callable[[], None],
        work: Callable[[Term], None],
    ) -> None:
        prefix, ttl, client, _ = self._configuration = configuration
        self._election = client.election(ELECTION + prefix.removesuffix("/"), ttl)
        self._prepare = prepare
        self._work = work
        context = context_of(client)
        self._clock = clock = process_loop().call(lambda: JobClock(context, lambda: None))
        self._following = process_loop().call(lambda: context.runtime.start(clock.follow()))
        self._term: Term | None = None
        self._fatal: BaseException | None = None
        self._failure = Problem(context, subject(configuration))
        self._failed_at = -math.inf
        self._stall = Problem(context, subject(configuration))
        self._preparing_since = math.inf
        self._stopped = Event()
        self._thread = Thread(target=self._campaign, name="uring-beat", daemon=True)
        self._thread.start()

    def supervise(self) -> float:
        """Resign if this beat is active but hanging, and return the seconds until the next check.

        Raises any permanent error from the campaign.  While the ``work`` function hangs, this
        method deliberately blocks, so that liveness probes fail.
        """
        if self._fatal is not None:
            raise self._fatal
        if (term := self._term) is not None and term.hangs:
            log.error("beat: Resigning, because this beat has made no progress within uring_ttl")
            # Resign in another thread.  In this thread, Celery's signal handler could interrupt the
            # client call, and the handler itself uses the client.
            Thread(target=term.end, daemon=True).start()
            while self._term is term:
                self._stall.report("has resigned, because the database, the broker or a task hangs")
                time.sleep(CHECK_SECONDS)
        now = time.monotonic()
        if now > self._preparing_since + self._configuration.ttl:
            self._stall.report("cannot become active: it is waiting for the database or the broker")
        else:
            self._stall.resolve()
        if now > self._failed_at + RECOVERY_SECONDS and now < self._preparing_since:
            self._failure.resolve()
        return CHECK_SECONDS

    def stop(self) -> None:
        """Finish sending the current task, and resign."""
        self._stopped.set()
        self._election.stop()
        process_loop().call(self._following.cancel)
        self._thread.join(STOP_SECONDS)
        self._failure.resolve()
        self._stall.resolve()

    def _campaign(self) -> None:
        try:
            self._campaign_until_stopped()
        except BaseException as error:
            self._fatal = error

    def _campaign_until_stopped(self) -> None:
        reported = None
        while not self._stopped.is_set():
            try:
                run(self._clock.compare(self._configuration.ttl))
                _check_clock(self._clock)
                self._prepare_supervised()
                self._election.run(self._lead)
            except BaseException as error:
                self._fatal = self._final_error(error)
                if self._fatal is not None:
                    return
                text = describe_error(error)
                log.error(
                    "beat: Cannot become active, will retry: %s", text, exc_info=text != reported
                )
                reported = text
                self._failed_at = time.monotonic()
                self._failure.report(f"cannot become active: {text}")
                self._stopped.wait(RETRY_SECONDS)

    def _final_error(self, error: BaseException) -> BaseException | None:
        if not isinstance(error, Exception):
            return error
        context = context_of(self._configuration.client)
        return process_loop().call(lambda: final_error(context, error, is_starting=True))

    def _prepare_supervised(self) -> None:
        self._preparing_since = time.monotonic()
        try:
            self._prepare()
        finally:
            self._preparing_since = math.inf

    def _lead(self, leadership: Leadership) -> None:
        log.info("beat: This beat is now active")
        term = self._term = Term(self._configuration, leadership, self._clock)
        try:
            term.begin()
            self._work(term)
        finally:
            self._term = None
            term.end()
            log.info("beat: This beat is now a standby")


def _check_clock(clock: JobClock) -> None:
    """Raise if this machine's clock is ahead of the cluster's.

    A beat with a fast clock would store a ``last_run_at`` in the future, which would delay the
    task's next run even if another beat took over.
    """
    if process_loop().call(clock.is_wrong):
        raise RuntimeError("this machine's clock is ahead of the cluster's")
