"""Detects and reports runs that make no progress: they neither finish nor fail."""

from collections.abc import Callable, Collection

from uring.client.context import Context
from uring.client.jobs.run import RUN, Run
from uring.client.problems import LapsingProblem
from uring.core.recipes.problems import ProblemKind
from uring.utils.runtime.base import Cancellable

FIRST_PAUSE_SECONDS = 0.25
PAUSE_SECONDS_MAX = 5.0
"""The maximum pause in a worker's exponential backoff while its job cannot be called."""
SLOW_SECONDS = 10.0
"""How long an attempt may wait for its database before that is reported as a problem."""
SILENT_TIMEOUTS = 1.5
"""After this many client timeouts without an answer from its database, an attempt is abandoned.

The integrations' statements have deadlines of their own.  This one covers what they cannot
interrupt, such as connecting, and a pool's check of a dead connection.
"""
RESTARTS_MAX = 5
"""How many times a run may restart from the beginning before that is reported as a problem."""
LOGGED_SNOOZES = (100, 1000, 10_000, 100_000)


class Stalls:
    """Reports a job that cannot be called or keeps restarting as a health problem.

    While the job cannot be called, for example because its database is down, the worker pauses with
    exponential backoff.  ``on_resume`` is called when each pause ends.
    """

    def __init__(
        self, context: Context, title: str, runs: Collection[Run], on_resume: Callable[[], None]
    ) -> None:
        self._runtime = context.runtime
        self._on_resume = on_resume
        self._silent_seconds = SILENT_TIMEOUTS * max(context.timeout, SLOW_SECONDS)
        subject = f"the job of {title}"
        # The grace period keeps a single stale database connection from being reported.
        self._blocked = LapsingProblem(
            context, subject, grace=3 * FIRST_PAUSE_SECONDS, kind="database"
        )
        self._looping = LapsingProblem(context, subject, fails_health=False)
        self._failing = LapsingProblem(context, title, fails_health=False)
        self._pause: Cancellable | None = None
        self._pause_seconds = 0.0
        self._runs = runs
        self._watchdog: Cancellable | None = None

    @property
    def is_paused(self) -> bool:
        return self._pause is not None

    def close(self) -> None:
        self._blocked.resolve()
        self._looping.resolve()
        self._failing.resolve()
        if self._watchdog is not None:
            self._watchdog.cancel()
            self._watchdog = None
        if self._pause is not None:
            self._pause.cancel()
            self._pause = None

    # -- jobs that cannot be called --------------------------------------------------------------

    def block(self, run: Run, reason: str, kind: ProblemKind) -> None:
        """Pause the worker because its job could not be called.  Other runs would fail too."""
        if not self._pause_seconds:
            self._runtime.log.warn(
                f"{RUN} is postponed: {{reason}}", reason=reason, **run._log_fields
            )
        if self._pause is None:
            doubled = max(2 * self._pause_seconds, FIRST_PAUSE_SECONDS)
            self._pause_seconds = min(doubled, PAUSE_SECONDS_MAX)
            self._pause = self._runtime.call_later(self._pause_seconds, self._resume)
        self._blocked.report(f"cannot be called: {reason}", self._pause_seconds, kind=kind)

    def unblock(self) -> None:
        self._pause_seconds = 0.0
        self._blocked.resolve()

    def _resume(self) -> None:
        self._pause = None
        self._on_resume()

    def watch(self) -> None:
        """Schedule a check for runs that hang while preparing, as on a dead database connection."""
        if self._watchdog is None:
            self._watchdog = self._runtime.call_later(SLOW_SECONDS, self._check)

    def _check(self) -> None:
        self._watchdog = None
        now = self._runtime.seconds()
        executions = filter(None, (run._execution for run in self._runs))
        preparing = [it for it in executions if it.phase == "preparing" and not it.has_ended]
        waits = [now - it.began for it in preparing]
        if (longest := max(waits, default=0.0)) > SLOW_SECONDS / 2:
            text = f"cannot be called: it has been waiting for its database for {longest:.0f} s"
            # A database that still answers is fine: the attempt waits for another one's row.
            is_silent = any(now - it.heard_at > SLOW_SECONDS / 2 for it in preparing)
            kind: ProblemKind = "database" if is_silent else "worker"
            self._blocked.report(text, SLOW_SECONDS, is_certain=True, kind=kind)
        for each in preparing:
            if now > each.heard_at + self._silent_seconds:
                each.abandon()
        if self._runs:
            self.watch()

    # -- jobs that keep starting again -----------------------------------------------------------

    def note_snooze(self, run: Run, snoozes: int) -> None:
        """Log a warning when a run has been snoozed very often.

        The snoozes are not reported as a health problem, because a job may poll by snoozing.
        """
        if snoozes in LOGGED_SNOOZES:
            self._runtime.log.warn(
                f"{RUN} has been snoozed {{count}} times", count=snoozes, **run._log_fields
            )

    def note_full_cluster(self, seconds: float) -> None:
        """Report a notice about a run that is postponed by ``seconds`` for lack of space."""
        self._looping.report("is postponed, because the cluster is full", seconds, kind="cluster")

    def note_failure(self, text: str, seconds: float) -> None:
        """Report a notice about a call that is retried without limit, next in ``seconds``."""
        self._failing.report(f"is failing {text}", seconds)

    def note_restart(self, run: Run, restarts: int, seconds: float, reason: str) -> None:
        """Report a notice if ``run`` has restarted too often.

        ``seconds`` is the delay until the next restart.
        """
        if restarts >= RESTARTS_MAX:
            self._looping.report(f"keeps starting again in {run.title}: {reason}", seconds)
