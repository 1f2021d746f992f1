"""Traces through SQLAlchemy's outbox and Celery's delayed tasks."""

from unittest import mock

from celery import Celery
from kombu.exceptions import OperationalError
from sqlalchemy import event

from tests.integrations.celery.support import BeatTestCase
from tests.integrations.sqlalchemy.asyncio_support import AsyncTestCase, in_loop
from tests.integrations.sqlalchemy.older_release_support import OlderReleaseTestCase
from tests.integrations.tracing.sdks import Sdks, instrument, request, tracer
from tests.support.older_release import older_source
from tests.support.waiting import wait_until
from uring.integrations.celery import delayed_sender, send_later


class OutboxTests(OlderReleaseTestCase):
    def setUp(self):
        super().setUp()
        self.sdks = Sdks()
        instrument(self.client)

    def run_failing_handler(self, count):
        @self.timers.handler()
        def remind(run, session):
            raise OSError

        with self.database:
            wait_until(lambda: sum(each.failed for each in self.timers.list()) == count)

    def test_relayed_rows_keep_their_traces_and_own_queries_are_no_roots(self):
        @event.listens_for(self.engine, "before_cursor_execute")
        def trace_query(*arguments):
            tracer.start_span("query").end()

        with request() as first:
            self.commit(self.timers.set, "a", after=0)
        with request() as second:
            self.leave_behind(self.timers.set_many, {"b": {"after": 0}}, replace="unless_waiting")
        self.commit(self.timers.cancel, "outside a request")
        self.run_failing_handler(2)
        expected = [("OSError", first.sentry), ("OSError", second.sentry)]
        self.assertCountEqual(self.sdks.errors(), expected)
        self.assertEqual(self.sdks.sentry_roots(), {"request", "reminders"})
        roots = {span.name for span in self.sdks.otel_spans() if span.parent is None}
        self.assertEqual(roots, {"request"})

    def test_timer_that_sets_itself_in_its_transaction_starts_a_linked_trace(self):
        @self.timers.handler()
        def remind(run, session):
            if run.data:
                self.timers.set(session, run.timer, after=0, data=run.data - 1)

        self.commit(self.timers.set, "a", after=0, data=2)
        with self.database:
            wait_until(lambda: len(self.sdks.otel_spans("reminders")) == 3)
        first, *later = self.sdks.otel_spans("reminders")
        self.assertEqual([each.parent for each in later], [None, None])
        self.assertEqual(later[0].links[0].context.span_id, first.context.span_id)
        self.assertEqual(len({it["trace_id"] for it in self.sdks.sentry_spans("reminders")}), 3)

    def test_the_latest_release_relays_and_runs_traced_timers(self):
        self.source = older_source()
        with request():
            self.commit(self.timers.set, "a", after=0)
            self.leave_behind(self.timers.set, "b", after=0)
        self.in_older_release(
            "database.apply_timer_changes()",
            "plain, seen = Client(endpoint).timers('reminders'), []",
            "assert [each.name for each in plain.list()] == ['a', 'b']",
            "plain.run(lambda run: (seen.append(run), len(seen) == 2 and plain.stop()))",
        )
        self.assertEqual(self.timers.list(), [])


class AsyncOutboxTests(AsyncTestCase):
    @in_loop
    async def test_trace_crosses_the_greenlet(self):
        sdks = Sdks()
        instrument(self.client)

        @self.timers.handler()
        async def remind(run, session):
            raise OSError

        async def failed():
            return [each.failed for each in await self.timers.list()]

        async with self.database:
            with request() as origin:
                async with self.sessions.begin() as session:
                    await self.timers.set(session, "a", after=0)
            await self.until(failed, [True])
        self.assertEqual(sdks.errors(), [("OSError", origin.sentry)])
        self.assertEqual(sdks.otel_spans("reminders")[0].parent.span_id, origin.otel.span_id)
        self.assertEqual(sdks.sentry_roots(), {"request", "reminders"})

    @in_loop
    async def test_timer_that_sets_itself_starts_a_trace_across_the_greenlet(self):
        sdks = Sdks()
        instrument(self.client)

        @self.timers.handler()
        async def remind(run, session):
            if run.data:
                await self.timers.set(session, run.timer, after=0, data=0)

        async def parents():
            return [each.parent for each in sdks.otel_spans("reminders")]

        async with self.database:
            await self.timers.set(None, "a", after=0, data=1)
            await self.until(parents, [None, None])


class DelayedTaskTests(BeatTestCase):
    def test_failed_send_is_one_event_and_the_message_continues_the_request(self):
        sdks = Sdks()
        app = Celery("shop", broker="memory://", set_as_current=False, fixups=())

        @app.task(name="remind", shared=False)
        def remind():
            pass

        instrument(self.client)
        with request() as origin:
            send_later(remind.s(), name="a", after=0)
        self.patch(delayed_sender, "BACKOFF_SECONDS", (0, 0))
        connect = mock.Mock(side_effect=[OperationalError("down"), None])
        self.patch(delayed_sender, "connect_once", connect)
        self.start(app)
        self.until(lambda: not self.client.timers("celery.shop.delayed-tasks").list())
        self.assertEqual(sdks.errors(), [("OperationalError", origin.sentry)])
        with app.connection() as connection:
            message = connection.SimpleQueue("celery").get_nowait()
        self.assertIn(origin.sentry, message.headers["sentry-trace"])
