"""The result of a job's attempt, and helpers that classify the exceptions that jobs raise."""

from collections.abc import Iterator
from typing import NamedTuple

from uring.client.jobs.retry_options import GiveUp, Snooze
from uring.client.rate_limits.rate_limit import RateLimited
from uring.core.recipes.jobs.retry_and_crash_rules import Outcome, outcome_of
from uring.errors import DiskFull, OutcomeUnknown

Postponement = Snooze | RateLimited | DiskFull


class Result(NamedTuple):
    """The outcome of one call to a job, which either returned, raised or timed out."""

    seconds: float
    error: str | None
    exits: bool = False
    """Whether the process exits or is killed after this outcome.  That counts as a crash."""
    retry_in: int | None = None
    """The delay in milliseconds until the next attempt, or None if the job will not be retried."""
    traceback: str | None = None
    is_blocked: bool = False
    """Whether the job could not be called, for example because its database is down."""
    is_skipped: bool = False
    """Whether the history shows the attempt as skipped, because the job did not take effect."""
    is_duplicate: bool = False
    """Whether the job was not called, because an earlier attempt of the run had committed."""
    disconnects: int = 0
    """The number of consecutive attempts, up to this one, that lost their database connection."""
    is_counted: bool = False
    """Whether the attempt counts towards ``max_attempts`` although it was interrupted."""

    @property
    def resumes_later(self) -> bool:
        """Whether the same attempt restarts later, because it was snoozed or blocked."""
        return self.error is None and self.retry_in is not None

    @property
    def outcome(self) -> Outcome:
        return outcome_of(self.error, self.is_skipped)

    @property
    def is_interrupted(self) -> bool:
        return outcome_of(self.error) == "interrupted"


class RolledBack(Snooze):
    """Raised when the job's database transaction fails through no fault of the job.

    A deadlock is an example.  The attempt counts as interrupted.  This class inherits from Snooze
    so that hooks do not report the exception as a failure.
    """


def postponement(error: BaseException | None) -> Postponement | None:
    """Return the exception in ``error`` that calls for a later run.

    If ``error`` groups several such exceptions, return the one with the longest delay.  Returns
    None if ``error`` is None or contains any other exception.
    """
    requests = [each for each in _causes(error) if isinstance(each, Postponement)]
    return max(requests, key=_delay) if is_postponement(error) else None


def is_postponement(error: BaseException | None) -> bool:
    return error is not None and all(isinstance(it, Postponement) for it in _causes(error))


def lack_of_space(error: BaseException) -> DiskFull | None:
    """Return the DiskFull that has ended a request, even if an earlier try lost its reply."""
    last = error.__cause__ if isinstance(error, OutcomeUnknown) else error
    return last if isinstance(last, DiskFull) else None


def gives_up(error: BaseException | None) -> bool:
    return any(isinstance(each, GiveUp) for each in _causes(error))


def _delay(request: Postponement) -> float:
    if isinstance(request, DiskFull):
        return 0.0
    return request.seconds if isinstance(request, Snooze) else request.retry_after


def _causes(error: BaseException | None) -> Iterator[BaseException]:
    """Yield the exceptions in an ExceptionGroup or Twisted FirstError, or else ``error`` itself."""
    if isinstance(error, BaseExceptionGroup):
        for each in error.exceptions:
            yield from _causes(each)
    elif type(error).__name__ == "FirstError" and hasattr(error, "subFailure"):
        yield from _causes(error.subFailure.value)  # type: ignore[union-attr]
    elif error is not None:
        yield lack_of_space(error) or error
