"""Connects jobs to the SDKs that ``instrument`` has installed, without importing any of them.

An error in an SDK is logged, and never fails a job or a change of a timer.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext
from functools import partial
from threading import RLock
from typing import Any, Literal, NamedTuple, Protocol, TypeAlias

from uring.core.recipes.due_times import Timetable
from uring.core.recipes.retry_and_crash_rules import Outcome
from uring.utils.runtime.standard_log import StandardLog

HEADERS_CHARACTERS_MAX = 1024
"""The most that one SDK can store with a timer."""

Headers: TypeAlias = dict[str, str]
Trace: TypeAlias = dict[str, Headers]
"""The stored trace context of a timer, by the name of the SDK."""
SpanOutcome: TypeAlias = Outcome | Literal["snoozed"]

_log = StandardLog()


class Attempt(NamedTuple):
    """The attributes of an attempt that a tracing SDK records."""

    name: str
    timer: str | None
    run_id: str
    number: int
    failures: int
    """How many of the run's earlier attempts have failed."""
    concurrency_key: str | None
    timetable: Timetable

    @property
    def is_recurring(self) -> bool:
        return self.timetable.cron is not None or self.timetable.every is not None

    @property
    def attributes(self) -> dict[str, str | int]:
        values = {
            "uring.job": self.name,
            "uring.timer": self.timer,
            "uring.run_id": self.run_id,
            "uring.attempt": self.number,
            "uring.concurrency_key": self.concurrency_key,
        }
        return {name: value for name, value in values.items() if isinstance(value, str | int)}


class Span(Protocol):
    """An attempt in one SDK.  Each method can be called in a different thread."""

    def activated(self) -> AbstractContextManager[object]:
        """Make this the current span."""

    def quiet(self) -> AbstractContextManager[object]:
        """Like :meth:`activated`, but do not let the block's log records become error events."""

    def report(self, error: BaseException) -> None: ...
    def end(self, outcome: SpanOutcome) -> None: ...

    def flush(self) -> None:
        """Send what is buffered, because the process is about to be killed."""


class Tracer(Protocol):
    """The adapter for one SDK."""

    def current_headers(self) -> Mapping[str, str]:
        """Return the caller's trace context, with the most important header first."""

    def start_span(self, attempt: Attempt, headers: Headers) -> Span: ...

    def report_item(self, assignments: str, item: str, error: BaseException) -> None:
        """Report the failure of an item's work, which runs too long to have a span."""

    def without_root_spans(self) -> AbstractContextManager[object]:
        """Discard the block's spans, unless they have a parent that is still open."""


Tracers: TypeAlias = dict[str, Tracer]


def current_trace(tracers: Tracers) -> Trace | None:
    """Call this before the first ``await``: only then is a blocking call in its caller's thread."""
    if not tracers:
        return None
    trace = {}
    for name, tracer in list(tracers.items()):
        with _tolerating_errors():
            if headers := _storable(tracer.current_headers()):
                trace[name] = headers
    return trace or None


def _storable(headers: object) -> Headers:
    """Leave out the headers that are not ASCII text, or do not fit."""
    kept = {}
    room = HEADERS_CHARACTERS_MAX
    for name, value in headers.items() if isinstance(headers, Mapping) else ():
        if isinstance(value, str) and (name + value).isascii() and len(name + value) <= room:
            kept[name] = value
            room -= len(name + value)
    return kept


def report_item(tracers: Tracers, assignments: str, item: str, error: BaseException) -> None:
    for tracer in list(tracers.values()):
        with _tolerating_errors():
            tracer.report_item(assignments, item, error)


def without_root_spans(tracers: Tracers) -> AbstractContextManager[object]:
    """Enclose uring's own queries, each of which would otherwise begin a trace."""
    if not tracers:
        return nullcontext()
    return _entered([each.without_root_spans for each in list(tracers.values())])


class Spans:
    """The spans of one attempt, one for each SDK.

    They end with the attempt's result instead of its hook, because only the result tells whether
    the job has exceeded its time limit, and a stuck job never leaves its hooks.
    """

    def __init__(self, tracers: Tracers, attempt: Attempt, trace: Any) -> None:
        self._tracers = tracers
        self._attempt = attempt
        self._trace = trace if isinstance(trace, dict) else {}
        self._spans: list[Span] | None = None
        self._is_reported = False
        self._lock = RLock()

    def activated(self) -> AbstractContextManager[object]:
        return _entered([each.activated for each in self._started()])

    def quiet(self) -> AbstractContextManager[object]:
        """Enclose a log message about a failure that :meth:`report` covers."""
        return _entered([each.quiet for each in self._started()])

    def report(self, error: BaseException) -> None:
        """Report the attempt's failure, unless that has been done."""
        with self._lock:
            was_reported = self._is_reported
            self._is_reported = True
        if not was_reported:
            self._for_each(lambda span: span.report(error))

    def end(self, outcome: SpanOutcome) -> None:
        if self._spans is not None:  # otherwise, the job was never called
            self._for_each(lambda span: span.end(outcome))

    def flush(self) -> None:
        self._for_each(lambda span: span.flush())

    def _for_each(self, call: Callable[[Span], None]) -> None:
        for span in self._started():
            with _tolerating_errors():
                call(span)

    def _started(self) -> list[Span]:
        """Start the spans at their first use, which is normally in the job's own thread."""
        with self._lock:
            if self._spans is None:
                self._spans = []
                for name, tracer in list(self._tracers.items()):
                    with _tolerating_errors():
                        headers = _storable(self._trace.get(name))
                        self._spans.append(tracer.start_span(self._attempt, headers))
            return self._spans


@contextmanager
def _entered(managers: list[Callable[[], AbstractContextManager[object]]]) -> Iterator[None]:
    """Enter the SDKs' context managers, which do not get to see the block's exception."""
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
