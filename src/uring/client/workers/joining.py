"""The loop with which every worker joins, and joins again after it has lost its lease.

An attempt can fail in three ways:

- An *outage* ends by itself, so the worker retries quickly.
- A *refusal*, such as a missing permission or a full disk, needs an operator.  The worker reports
  it immediately, and retries slowly.
- A *final* error ends the worker; see :func:`final_error`.
"""

from collections.abc import Awaitable, Callable
from typing import Protocol

from attrs import define, field

from uring.client.context import Context
from uring.client.errors import RETRY_SECONDS, is_transient
from uring.errors import Unavailable, UringError
from uring.utils.runtime.base import Condition

REFUSED_SECONDS = 1.0
GRACE_SECONDS = 3.0
"""How long a worker's requests may fail before it reports a problem.  This covers a failover."""


class Reporter(Protocol):
    """The interface of Problem, which is itself published through a JoinLoop."""

    def report(self, text: str) -> None: ...
    def resolve(self) -> None: ...


def _is_outage(error: Exception) -> bool:
    return isinstance(error, Unavailable) or (isinstance(error, UringError) and not error.definite)


def final_error(context: Context, error: Exception, *, is_starting: bool) -> Exception | None:
    """Return the exception that ends a worker after ``error``, or None if it retries."""
    if is_starting and isinstance(error, UringError) and not is_transient(error):
        return error
    return context.transport.lockout(error)


@define(eq=False)
class JoinLoop:
    _context: Context
    _subject: str
    _problem: Reporter | None = None
    _text: str = "cannot join"
    _reports_outages: bool = True
    """Whether a long outage is this worker's problem, too.  ``health()`` shows it in any case."""
    _is_server: bool = False
    """True for rings and routers, whose process answers requests even while it cannot join."""
    _final: type[Exception] | tuple[()] = ()
    """The error with which the cluster refuses this kind of worker for good."""
    _on_failure: Callable[[], None] = lambda: None
    is_starting: bool = False
    """Whether a refusal suggests a misconfigured program, which should fail early."""
    refusal: str = field(default="", init=False)
    """Why the last attempt was refused, if it was."""
    is_stopped: bool = field(default=False, init=False)
    _stopped: Condition = field(init=False)

    def __attrs_post_init__(self) -> None:
        self._stopped = Condition(self._context.runtime)

    async def run[T](
        self, attempt: Callable[[], Awaitable[T]], retried: type[Exception] = UringError
    ) -> T | None:
        """Return the result of the first attempt that succeeds, or None after :meth:`stop`."""
        runtime = self._context.runtime
        began = runtime.seconds()
        log = runtime.log.warn
        while not self.is_stopped:
            try:
                result = await attempt()
            except runtime.Cancelled:
                raise
            except retried as error:
                self._handle_failure(error, runtime.seconds() - began)
                log("{subject} will retry joining: {error}", subject=self._subject, error=error)
                log = runtime.log.info
            else:
                self.is_starting = False
                self.refusal = ""
                if self._problem is not None:
                    self._problem.resolve()
                return result
            pause = REFUSED_SECONDS if self.refusal else RETRY_SECONDS
            await self._stopped.until(lambda: self.is_stopped, pause)
        return None

    def stop(self) -> None:
        """Make no further attempt.  The current one is not cancelled."""
        self.is_stopped = True
        self._stopped.notify()

    def _final_error(self, error: Exception) -> Exception | None:
        if isinstance(error, self._final):
            return error
        if self._is_server:
            return error if self.is_starting and not _is_outage(error) else None
        return final_error(self._context, error, is_starting=self.is_starting)

    def _handle_failure(self, error: Exception, elapsed: float) -> None:
        final = self._final_error(error)
        if final is not None and self.is_starting:
            raise final  # to a caller, so it needs no report
        self.refusal = "" if _is_outage(error) else str(error) or repr(error)
        is_problem = self.refusal or (self._reports_outages and elapsed >= GRACE_SECONDS)
        if is_problem and self._problem is not None and not self.is_stopped:
            self._problem.report(f"{self._text}: {final or error}")
        if final is not None:
            raise final
        self._on_failure()


async def join_once(context: Context, attempt: Awaitable[None]) -> None:
    """Make a worker's first attempt, for a caller who handles even an outage."""
    try:
        await attempt
    except UringError as error:
        raise context.transport.lockout(error) or error from error.__cause__
