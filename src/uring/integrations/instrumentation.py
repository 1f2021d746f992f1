"""Attaches tracers, the adapters for Sentry and OpenTelemetry, to a client."""

from contextlib import AbstractContextManager, nullcontext
from typing import Any

from uring.client import InvalidType
from uring.client.context import Context
from uring.client.internal import context_of, execution_of
from uring.client.workers.tracing import Spans, Tracer, Tracers
from uring.client.wrappers import core_of

_process_tracers: Tracers = {}
"""The tracers of all instrumented clients in this process, by name."""


def checked_context(client: Any) -> Context:
    core = core_of(client)
    if not hasattr(core, "around_jobs") or isinstance(core, type):
        raise InvalidType(f"instrument needs a uring Client, not {client!r:.100}")
    return context_of(client)


def add_tracer(context: Context, name: str, tracer: Tracer) -> None:
    context.tracers[name] = tracer
    _process_tracers[name] = tracer
    _add_hook(context)


def follow_instrumented_clients(context: Context) -> None:
    """Make a client use the same tracers as the instrumented clients in this process.

    This is for internal clients, such as the Celery integration's, which the application cannot
    pass to ``instrument()``.
    """
    context.tracers = _process_tracers
    _add_hook(context)


def quietly(run: Any) -> AbstractContextManager[object]:
    """Return a context manager in which log messages do not become Sentry events.

    Use it to log an error that the job is about to raise, which would otherwise be reported twice.
    """
    spans = _spans_of(run)
    return nullcontext() if spans is None else spans.quiet()


def _add_hook(context: Context) -> None:
    if _in_spans not in context.job_hooks:
        # Put this hook at the front, so that the span also covers the application's own job hooks.
        context.job_hooks = [_in_spans, *context.job_hooks]


def _in_spans(run: Any) -> AbstractContextManager[object]:
    spans = _spans_of(run)
    return nullcontext() if spans is None else spans.activated()


def _spans_of(run: Any) -> Spans | None:
    execution = execution_of(run)
    return None if execution is None else execution.spans
