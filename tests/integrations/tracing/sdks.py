"""Both SDKs, with their default settings, and lists in place of their servers."""

import logging
from contextlib import contextmanager
from typing import NamedTuple

import sentry_sdk
from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from sentry_sdk.integrations.logging import LoggingIntegration
from sentry_sdk.transport import Transport

from uring.integrations import opentelemetry, sentry

exporter = InMemorySpanExporter()
provider = TracerProvider()
provider.add_span_processor(SimpleSpanProcessor(exporter))
trace.set_tracer_provider(provider)
tracer = trace.get_tracer("tests")


class Request(NamedTuple):
    sentry: str
    """The ID of its trace."""
    otel: trace.SpanContext


@contextmanager
def request():
    """Do what the middlewares of the SDKs do."""
    with sentry_sdk.isolation_scope() as scope, tracer.start_as_current_span("request") as span:
        sentry_sdk.new_trace()
        scope.set_tag("path", "/order")
        with sentry_sdk.start_span(name="request"):
            yield Request(sentry_sdk.get_traceparent()[:32], span.get_span_context())


def instrument(client, **options):
    sentry.instrument(client, **options)
    opentelemetry.instrument(client)


class Sdks:
    """Starts Sentry anew.  With ``logs_events``, it also makes an event of each logged error."""

    def __init__(self, logs_events=True, traces_sample_rate=1.0):
        self._items = items = []

        class InMemory(Transport):
            def capture_envelope(self, envelope):
                items.extend((each.type, each.payload.json) for each in envelope.items)

        exporter.clear()
        sentry_sdk.init(
            "http://key@127.0.0.1/1",
            transport=InMemory,
            traces_sample_rate=traces_sample_rate,
            integrations=[LoggingIntegration(event_level=logging.ERROR)] if logs_events else [],
        )

    def sent(self, kind):
        sentry_sdk.flush()
        return [payload for each, payload in self._items if each == kind]

    def errors(self):
        """Return the type and the trace of each event."""
        return [
            (
                event["exception"]["values"][-1]["type"] if "exception" in event else "log",
                event["contexts"]["trace"]["trace_id"],
            )
            for event in self.sent("event")
        ]

    def sentry_spans(self, name=None):
        spans = [span for batch in self.sent("span") for span in batch["items"]]
        return [span for span in spans if name in (None, span["name"])]

    def sentry_roots(self):
        return {span["name"] for span in self.sentry_spans() if span["is_segment"]}

    def otel_spans(self, name=None):
        return [span for span in exporter.get_finished_spans() if name in (None, span.name)]
