"""Connects jobs to the tracing SDKs that ``instrument`` has set up, without importing them.

An error in an SDK is only logged.  It never makes a job fail, or prevents a timer from being set.
"""

import zlib
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext
from contextvars import ContextVar
from functools import partial, wraps
from threading import RLock
from typing import Any, Literal, NamedTuple, Protocol

from uring.core.recipes.jobs.due_times import Timetable
from uring.core.recipes.jobs.retry_and_crash_rules import Outcome
from uring.utils.runtime.base import Holder, Runtime
from uring.utils.runtime.standard_log import StandardLog

HEADERS_CHARACTERS_MAX = 1024
"""The maximum total length of the trace headers that one SDK can store with a timer."""
CHAIN_MAX = 10
"""How many jobs in a row can continue one trace, if each of them was set by the one before."""

type Attributes = dict[str, str | int]
type Headers = dict[str, str]
type Trace = dict[str, Headers]
"""The trace context stored with a timer.  It maps each SDK's name to that SDK's headers."""
type SpanOutcome = Outcome | Literal["snoozed"]

_log = StandardLog()
_OWN = "uring"
"""The name of uring's own entry in a stored trace context."""
_chain: ContextVar[tuple[str, ...]] = ContextVar("uring_chain", default=())
"""In a job, the digests of the jobs that have led to it in its trace, and its own digest."""


class Attempt(NamedTuple):
    """The attributes of an attempt that a tracing SDK records."""

    name: str
    timer: str | None
    run_id: str
    number: int
    """How many of the run's earlier attempts have failed."""
    concurrency_key: str | None
    timetable: Timetable
    time_limit: float | None = None
    starts_trace: bool = False
    """Whether the span starts a new trace, which only links to the one in which it was set."""
    is_give_up_call: bool = False

    @property
    def span_name(self) -> str:
        """A call's own name keeps its outcome out of the statistics of the job."""
        return f"{self.name} on_give_up" if self.is_give_up_call else self.name

    @property
    def is_recurring(self) -> bool:
        return self.timetable.cron is not None or self.timetable.every is not None

    @property
    def attributes(self) -> Attributes:
        values = {
            "uring.job": self.name,
            "uring.timer": self.timer,
            "uring.run_id": self.run_id,
            "uring.attempt": self.number,
            "uring.concurrency_key": self.concurrency_key,
        }
        return {name: value for name, value in values.items() if isinstance(value, str | int)}


class Scope(Protocol):
    """One tracing SDK's state for a piece of work.  Different threads may call its methods."""

    def activated(self) -> AbstractContextManager[object]:
        """Make this the current scope."""

    def quiet(self) -> AbstractContextManager[object]:
        """Like :meth:`activated`, but do not let the block's log records become error events."""

    def report(self, error: BaseException) -> None: ...


class Span(Scope, Protocol):
    """The scope of an attempt, which has a span."""

    def end(self, outcome: SpanOutcome) -> None: ...

    def check_out(self, outcome: Outcome, retry_in: float | None) -> None:
        """Tell the schedule's monitor how the attempt has ended, and when the run continues."""

    def flush(self) -> None:
        """Send the SDK's buffered data, because the process is about to be killed."""


class Tracer(Protocol):
    """The adapter for one tracing SDK."""

    def current_headers(self) -> Mapping[str, str]:
        """Return the caller's trace context, with the most important header first."""

    def start_span(self, attempt: Attempt, headers: Headers) -> Span: ...

    def open_scope(self, name: str, attributes: Attributes) -> Scope:
        """Return a scope for the work on an item or partition, which runs too long for a span."""

    def without_root_spans(self) -> AbstractContextManager[object]:
        """Return a context manager that discards new spans, unless they have an open parent."""


type Tracers = dict[str, Tracer]


def current_trace(tracers: Tracers) -> Trace | None:
    """Return the caller's trace context from each SDK, or None if there is none.

    Call this function before the first ``await``.  After that, a call from the blocking client no
    longer runs in the caller's thread, which holds the trace context.
    """
    if not tracers:
        return None
    trace = {}
    for name, tracer in list(tracers.items()):
        with _tolerating_errors():
            if headers := _storable(tracer.current_headers()):
                trace[name] = headers
    if trace and (chain := _chain.get()):
        trace[_OWN] = {"chain": " ".join(chain)}
    return trace or None


def _storable(headers: object) -> Headers:
    """Return the headers that are ASCII text and fit within ``HEADERS_CHARACTERS_MAX``."""
    kept = {}
    room = HEADERS_CHARACTERS_MAX
    for name, value in headers.items() if isinstance(headers, Mapping) else ():
        if isinstance(value, str) and (name + value).isascii() and len(name + value) <= room:
            kept[name] = value
            room -= len(name + value)
    return kept


def without_root_spans(tracers: Tracers) -> AbstractContextManager[object]:
    """Return a context manager that keeps uring's own database queries from starting traces."""
    if not tracers:
        return nullcontext()
    return _entered([each.without_root_spans for each in list(tracers.values())])


class Spans:
    """The spans of one attempt, one for each tracing SDK.

    The spans end when the attempt's result is known, not when the job's hooks exit.  Only the
    result shows whether the job exceeded its time limit, and a stuck job never exits its hooks.
    """

    def __init__(self, tracers: Tracers, attempt: Attempt, trace: Any) -> None:
        self._tracers = tracers
        self._trace = trace if isinstance(trace, dict) else {}
        chain = _stored_chain(self._trace)
        digest = f"{zlib.crc32(ascii((attempt.name, attempt.timer)).encode()):08x}"
        # A trace would never end if it included every run of a timer that recurs, or that is set
        # again by its own job, whether directly, through other timers, or under ever new names.
        starts_trace = attempt.is_recurring or digest in chain or len(chain) >= CHAIN_MAX
        self._chain = (digest,) if starts_trace else (*chain, digest)
        self._attempt = attempt._replace(starts_trace=starts_trace)
        self._spans: list[Span] | None = None
        self._is_reported = False
        self._lock = RLock()

    def set_time_limit(self, seconds: float | None) -> None:
        """Tell the schedule's monitor the job's time limit.  Call this before the job starts."""
        self._attempt = self._attempt._replace(time_limit=seconds)

    def activated(self) -> AbstractContextManager[object]:
        return _entered([self._in_chain, *(each.activated for each in self._started())])

    @contextmanager
    def _in_chain(self) -> Iterator[None]:
        token = _chain.set(self._chain)
        try:
            yield
        finally:
            _chain.reset(token)

    def quiet(self) -> AbstractContextManager[object]:
        """Return a context manager in which log records do not become error events.

        Use it to log a failure that :meth:`report` also sends, to avoid a duplicate event.
        """
        return _entered([each.quiet for each in self._started()])

    def report(self, error: BaseException) -> None:
        """Report the attempt's failure to each SDK.  Only the first call has an effect."""
        with self._lock:
            was_reported = self._is_reported
            self._is_reported = True
        if not was_reported:
            self._for_each(lambda span: span.report(error))

    def end(self, outcome: SpanOutcome) -> None:
        if self._spans is not None:  # no spans were started if the job was never called
            self._for_each(lambda span: span.end(outcome))

    def check_out(self, outcome: Outcome, retry_in_ms: int | None) -> None:
        retry_in = None if retry_in_ms is None else retry_in_ms / 1000
        if self._spans is not None:
            self._for_each(lambda span: span.check_out(outcome, retry_in))

    def flush(self) -> None:
        self._for_each(lambda span: span.flush())

    def _for_each(self, call: Callable[[Span], None]) -> None:
        for span in self._started():
            with _tolerating_errors():
                call(span)

    def _started(self) -> list[Span]:
        """Return the spans, starting them on first use, which is normally in the job's thread."""
        with self._lock:
            if self._spans is None:
                self._spans = []
                for name, tracer in list(self._tracers.items()):
                    with _tolerating_errors():
                        headers = _storable(self._trace.get(name))
                        self._spans.append(tracer.start_span(self._attempt, headers))
            return self._spans


def _stored_chain(trace: Mapping[str, Any]) -> list[str]:
    return _storable(trace.get(_OWN)).get("chain", "").split()


class WorkScopes:
    """The scopes of one call to the work on an item or partition, one for each tracing SDK.

    What the work tells an SDK, such as its user, is not seen by any other work.
    """

    def __init__(self, tracers: Tracers, name: str, attributes: Attributes) -> None:
        self._scopes: list[Scope] = []
        for tracer in list(tracers.values()):
            with _tolerating_errors():
                self._scopes.append(tracer.open_scope(name, {"uring.job": name, **attributes}))

    async def call(self, runtime: Runtime, work: Callable[[Any], Any], holder: Holder) -> None:
        """Call the user's function in these scopes.  Run this in a task of its own."""
        if not self._scopes:
            await runtime.call_work(work, holder)
        elif runtime.has_blocking_work:
            await runtime.call_work(self._in_thread(work), holder)
        else:
            with self.activated():
                await runtime.call_work(work, holder)

    def _in_thread(self, work: Callable[[Any], Any]) -> Callable[[Any], Any]:
        @wraps(work)
        def call(presented: Any) -> Any:
            with self.activated():
                return work(presented)

        return call

    def activated(self) -> AbstractContextManager[object]:
        return _entered([each.activated for each in self._scopes])

    def reporting(self, error: BaseException) -> AbstractContextManager[object]:
        """Report ``error``, and return a context manager for logging it without a second event."""
        for scope in self._scopes:
            with _tolerating_errors():
                scope.report(error)
        return _entered([each.quiet for each in self._scopes])


@contextmanager
def _entered(managers: list[Callable[[], AbstractContextManager[object]]]) -> Iterator[None]:
    """Enter each SDK's context manager.  An exception in the block is not passed to them."""
    with ExitStack() as stack:
        for make in managers:
            with _tolerating_errors():
                manager = make()
                manager.__enter__()
                stack.callback(partial(_leave, manager))
        yield


def _leave(manager: AbstractContextManager[object]) -> None:
    with _tolerating_errors():
        manager.__exit__(None, None, None)


@contextmanager
def _tolerating_errors() -> Iterator[None]:
    try:
        yield
    except Exception as error:
        _log.warn("continuing without tracing, because the SDK has failed: {error!r}", error=error)
