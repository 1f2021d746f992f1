"""A project whose ``URING["INSTRUMENT"]`` lists both SDKs."""

from celery import Celery
from django.db import transaction

from tests.integrations.django.project.jobs import remind, reminders
from tests.integrations.django.project.support import ThreadsTestCase, start
from tests.integrations.tracing.sdks import Sdks, request
from tests.support.waiting import wait_until
from uring.integrations.celery import send_later
from uring.integrations.django import backlog, client


class TracingTests(ThreadsTestCase):
    def test_job_continues_the_request_and_own_queries_are_no_roots(self):
        sdks = Sdks()
        with request() as origin, transaction.atomic():
            reminders.set("a", after=0)
        reminders.cancel("outside a request")
        start(remind)
        wait_until(lambda: not reminders.list() and not backlog().size)
        (span,) = sdks.sentry_spans("reminders")
        self.assertEqual(span["trace_id"], origin.sentry)
        self.assertEqual(sdks.otel_spans("reminders")[0].parent.span_id, origin.otel.span_id)
        self.assertEqual(sdks.sentry_roots(), {"request", "reminders"})

    def test_delayed_task_has_the_trace(self):
        Sdks()
        app = Celery("shop", set_as_current=False, fixups=())
        with request() as origin, transaction.atomic():
            send_later(app.signature("remind"), name="a", after=60)
        self.assertIn(origin.sentry, client.get("timers/celery.shop.delayed-tasks/timer/a"))
