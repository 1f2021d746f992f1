"""The guide's hooks work with the SDKs of Sentry and OpenTelemetry."""

import logging
from contextlib import contextmanager

import sentry_sdk
from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from sentry_sdk.integrations.logging import LoggingIntegration
from sentry_sdk.transport import Transport
from twisted.trial.unittest import SynchronousTestCase

from tests.manual.pages import ROOT, blocks
from uring.client.sync import Client
from uring.testbed.node import fresh_node

PAGE = (ROOT / "docs/guides/monitor-jobs.md").read_text("utf-8")
SENTRY, OPENTELEMETRY = (each.text for each in blocks(PAGE) if "around_jobs" in each.text)


class SdkTests(SynchronousTestCase):
    def setUp(self):
        self.node = self.enterContext(fresh_node())
        self.client = self.enterContext(Client())

    def run_twice(self, hook, work=lambda: None):
        """Run a schedule whose first attempt fails, and return the ID of its run."""
        runs = []

        def job(run):
            runs.append(run.id)
            work()
            if run.attempt == 1:
                raise OSError("the warehouse is down")

        exec(hook, {"client": self.client})
        self.client.schedule("export", every=360 * 86400, retries=1, backoff=(0, 0)).start(job)
        self.node.advance(days=360)
        return runs[0]

    def test_failure_is_logged_once_and_inside_the_hooks(self):
        events = []
        handler = logging.Handler(logging.ERROR)
        handler.emit = lambda record: events.append("logged")
        logging.getLogger("uring").addHandler(handler)
        self.addCleanup(logging.getLogger("uring").removeHandler, handler)

        @self.client.around_jobs
        @contextmanager
        def hook(run):
            try:
                yield
            finally:
                events.append("closed")

        self.run_twice("")
        self.assertEqual(events, ["logged", "closed", "closed"])

    def test_sentry_gets_one_error_with_the_run_and_the_check_ins(self):
        events = []

        class Local(Transport):
            def capture_envelope(self, envelope):
                events.extend(item.payload.json for item in envelope.items)

        integrations = [LoggingIntegration(event_level=logging.ERROR)]
        sentry = sentry_sdk.Client(
            "http://key@127.0.0.1/1",
            transport=Local,
            default_integrations=False,
            integrations=integrations,
        )
        sentry_sdk.get_global_scope().set_client(sentry)
        self.addCleanup(sentry_sdk.get_global_scope().set_client, None)
        run_id = self.run_twice(SENTRY)
        statuses = [each["status"] for each in events if each.get("monitor_slug") == "export"]
        self.assertEqual(statuses, ["in_progress", "error", "in_progress", "ok"])
        (error,) = [each for each in events if "exception" in each]
        expected = {"uring_job": "export", "uring_run_id": run_id, "uring_attempt": 1}
        self.assertEqual({name: error["extra"][name] for name in expected}, expected)

    def test_each_attempt_has_a_span_that_is_the_parent_of_those_of_the_job(self):
        provider, exporter = TracerProvider(), InMemorySpanExporter()
        provider.add_span_processor(SimpleSpanProcessor(exporter))
        self.patch(trace, "get_tracer", provider.get_tracer)
        run_id = self.run_twice(OPENTELEMETRY, lambda: trace.get_tracer("a").start_span("a").end())
        query, failed, _, succeeded = exporter.get_finished_spans()
        self.assertEqual(query.parent.span_id, failed.context.span_id)
        self.assertEqual((failed.status.is_ok, succeeded.status.is_ok), (False, True))
        self.assertEqual((failed.name, failed.attributes["job.run_id"]), ("export", run_id))
