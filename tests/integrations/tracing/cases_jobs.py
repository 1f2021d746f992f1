"""The spans and events of schedules and timers."""

import json
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from itertools import pairwise
from unittest import mock

import sentry_sdk
from opentelemetry import baggage, context, trace
from twisted.trial.unittest import SynchronousTestCase

from tests.client.all_classes.base import for_all_classes
from tests.integrations.tracing.sdks import Sdks, instrument, request, tracer
from tests.support.waiting import WAIT_SECONDS, wait_until
from uring.client import GiveUp, RateLimited, Snooze
from uring.client.sync import Client
from uring.client.workers import restarts
from uring.client.workers.tracing import CHAIN_MAX
from uring.integrations import opentelemetry, sentry
from uring.testing.node import fresh_node


@for_all_classes()
class FailureTests:
    def set_in_request(self, **options):
        """Return the timers, and the request that has set one of them."""
        self.sdks = Sdks(**options)
        instrument(getattr(self.client, "_wrapped", self.client))
        timers = self.client.timers("hooks")
        own = getattr(timers, "_wrapped", timers)

        async def view():
            with request() as origin:
                await own.set("a", after=0)
            return origin

        if own is not timers:
            return timers, self.flavour.wait(view())
        with request() as origin:
            timers.set("a", after=0)
        return timers, origin

    def test_only_failures_are_events_and_all_attempts_continue_the_request(self):
        errors = [Snooze(0), RateLimited("other", 0.01), OSError(), OSError(), GiveUp("gone")]

        def job(run):
            tracer.start_span("query").end()
            raise errors.pop(0)

        timers, origin = self.set_in_request()
        timers.start(self.flavour.work(job), retries=5, backoff=(0, 0))
        self.wait_until(lambda: timers.get("a").failed)
        self.flushLoggedErrors(OSError, GiveUp)
        kinds = ["OSError", "OSError", "GiveUp"]
        self.assertEqual(self.sdks.errors(), [(kind, origin.sentry) for kind in kinds])
        spans = self.sdks.sentry_spans("hooks")
        self.assertEqual([span["status"] for span in spans], ["ok"] * 2 + ["error"] * 3)
        in_spans = [event["contexts"]["trace"]["span_id"] for event in self.sdks.sent("event")]
        self.assertEqual(in_spans, [span["span_id"] for span in spans[2:]])
        spans = self.sdks.otel_spans("hooks")
        self.assertEqual({span.parent.span_id for span in spans}, {origin.otel.span_id})
        self.assertEqual([len(span.events) for span in spans], [0, 0, 1, 1, 1])
        self.assertEqual([span.status.is_ok for span in spans], [True] * 2 + [False] * 3)
        parents = [span.parent.span_id for span in self.sdks.otel_spans("query")]
        self.assertEqual(parents, [span.context.span_id for span in spans])

    def test_call_of_on_give_up_is_not_a_successful_attempt_of_the_job(self):
        timers, origin = self.set_in_request()
        timers.start(self.flavour.work(lambda run: 1 / 0), on_give_up=lambda run, error: None)
        self.wait_until(
            lambda: sum(it.name.startswith("hooks") for it in self.sdks.otel_spans()) == 2
        )
        self.flushLoggedErrors(ZeroDivisionError)
        outcomes = [span.attributes["uring.outcome"] for span in self.sdks.otel_spans("hooks")]
        self.assertEqual(outcomes, ["failed"])
        [call] = self.sdks.otel_spans("hooks on_give_up")
        self.assertEqual(call.parent.span_id, origin.otel.span_id)
        self.assertEqual(call.attributes["uring.job"], "hooks")
        self.wait_until(lambda: self.sdks.sentry_spans("hooks on_give_up"))

    def test_failure_is_an_event_with_the_default_settings(self):
        timers, origin = self.set_in_request(logs_events=False, traces_sample_rate=None)
        timers.start(self.flavour.work(lambda run: 1 / 0))
        self.wait_until(lambda: timers.get("a").failed)
        self.flushLoggedErrors(ZeroDivisionError)
        self.assertEqual(self.sdks.errors(), [("ZeroDivisionError", origin.sentry)])

    def test_time_limit_is_one_event_whether_the_job_stops_or_is_stuck(self):
        released = threading.Event()

        def job(run):
            if run.attempt == 1:
                wait_until(lambda: not getattr(run, "_wrapped", run).is_held)
            else:
                released.wait(WAIT_SECONDS)
            raise OSError("too late")

        timers, origin = self.set_in_request()
        timers.start(self.flavour.work(job), time_limit=0.2, retries=1, backoff=(0, 0))
        self.wait_until(lambda: timers.get("a").failed)
        released.set()
        self.assertEqual(self.sdks.errors(), [("TimeoutError", origin.sentry)] * 2)
        self.assertEqual([it["status"] for it in self.sdks.sentry_spans("hooks")], ["error"] * 2)
        self.assertEqual([len(it.events) for it in self.sdks.otel_spans("hooks")], [1, 1])

    def fail_after_each_has_a_user(self, start, name_of):
        """Let two calls set their users, and fail.  Return the user of each failure, by name."""
        sdks = Sdks()
        instrument(getattr(self.client, "_wrapped", self.client))
        both = threading.Barrier(2, timeout=WAIT_SECONDS)
        failed = set()

        def work(held):
            name = name_of(held)
            if name in failed:
                held.wait_lost()
                return
            sentry_sdk.set_user({"id": name})
            both.wait()
            failed.add(name)
            raise OSError(name)

        start(self.flavour.work(work))
        self.wait_until(lambda: len(sdks.sent("event")) >= 2)
        timers = self.client.timers("hooks")
        timers.set("a", after=0)
        timers.start(self.flavour.work(mock.Mock(side_effect=OSError("timer"))))
        self.wait_until(lambda: timers.get("a").failed)
        self.flushLoggedErrors(OSError)
        return sorted(
            (event["exception"]["values"][-1]["value"], event.get("user", {}).get("id"))
            for event in sdks.sent("event")
        )

    def test_each_item_has_its_own_user(self):
        accounts = self.client.assignments("accounts", 1, grace=0)
        accounts.add("ada")
        accounts.add("bob")
        users = self.fail_after_each_has_a_user(accounts.start, lambda item: item.name)
        self.assertEqual(users, [("ada", "ada"), ("bob", "bob"), ("timer", None)])

    def test_each_partition_has_its_own_user(self):
        shards = self.client.partitions("shards", 2, grace=0)
        users = self.fail_after_each_has_a_user(shards.start, lambda part: str(part.number))
        self.assertEqual(users, [("0", "0"), ("1", "1"), ("timer", None)])

    def traces_of_chain(self, names):
        """Let each timer set the next one.  Return the number of each run's trace, from 0."""
        timers, origin = self.set_in_request()
        own = getattr(timers, "_wrapped", timers)
        waiting = list(names)

        def job(run):
            return own.set(waiting.pop(0), after=0) if waiting else None

        timers.start(job, concurrency=1)
        self.wait_until(lambda: not waiting and not timers.list())
        spans = self.sdks.otel_spans("hooks")
        for before, span in pairwise(spans):
            (cause,) = [span.parent] if span.parent else [link.context for link in span.links]
            self.assertEqual(cause.span_id, before.context.span_id)
        # The spans of different traces can arrive in any order.
        sent = sorted(self.sdks.sentry_spans("hooks"), key=lambda span: span["start_timestamp"])
        in_sentry = [span["trace_id"] for span in sent]
        self.assertEqual(in_sentry[0], origin.sentry)
        numbers = numbered([span.context.trace_id for span in spans])
        self.assertEqual(numbered(in_sentry), numbers)
        return numbers

    def test_timer_that_sets_itself_starts_a_linked_trace(self):
        self.assertEqual(self.traces_of_chain("aaa"), [0, 1, 2, 3])

    def test_timers_that_set_each_other_start_a_trace_in_each_round(self):
        self.assertEqual(self.traces_of_chain("babab"), [0, 0, 1, 1, 2, 2])

    def test_chain_of_different_timers_continues_a_trace_up_to_a_limit(self):
        names = [f"page/{number}" for number in range(CHAIN_MAX + 1)]
        self.assertEqual(self.traces_of_chain(names), [0] * CHAIN_MAX + [1, 1])


def numbered(values):
    distinct = list(dict.fromkeys(values))
    return [distinct.index(each) for each in values]


class BlockingTests(SynchronousTestCase):
    def setUp(self):
        self.sdks = Sdks()
        self.node = self.enterContext(fresh_node())
        self.client = self.enterContext(Client())
        self.timers = self.client.timers("hooks")
        instrument(self.client)

    def stored(self, name):
        return json.loads(self.client.get(f"timers/hooks/timer/{name}"))

    def run_all(self, job=lambda run: 1 / 0, **options):
        self.timers.start(job, **options)
        wait_until(lambda: all(each.failed for each in self.timers.list()))

    def test_each_new_error_of_an_item_is_one_event(self):
        for logs_events in False, True:
            sdks = Sdks(logs_events=logs_events)
            errors = [OSError(), OSError(), KeyError()]
            accounts = self.client.assignments(f"accounts-{logs_events}", count=1)
            accounts.add("ada")

            def poll(account, errors=errors):
                if errors:
                    raise errors.pop(0)
                account.wait_lost()

            with mock.patch.object(restarts, "PAUSE_SECONDS", 0.01), ThreadPoolExecutor(1) as pool:
                pool.submit(accounts.run, poll)
                try:
                    wait_until(lambda it=accounts: "KeyError" in (it.get("ada").error or ""))
                finally:
                    accounts.stop()
            self.flushLoggedErrors(OSError, KeyError)
            # "The worker keeps failing" is a log record without an exception.
            kinds = [kind for kind, _ in sdks.errors() if kind != "log"]
            self.assertEqual(kinds, ["OSError", "KeyError"])
            self.assertEqual(sdks.sent("event")[0]["tags"]["uring.item"], "ada")
            self.assertEqual(sdks.sent("event")[0].get("transaction"), accounts.name)
            self.assertEqual([len(it.events) for it in sdks.otel_spans(accounts.name)], [1, 1])

    def test_concurrent_requests_store_their_own_traces(self):
        def view(number):
            with request() as origin:
                self.timers.set(f"one/{number}", after=60)
                self.timers.set_many({f"many/{number}": {"after": 60}})
            return origin

        with ThreadPoolExecutor(8) as threads:
            origins = list(threads.map(view, range(100)))
        for number, origin in enumerate(origins):
            for kind in "one", "many":
                stored = self.stored(f"{kind}/{number}")["trace"]
                self.assertIn(origin.sentry, stored["sentry"]["sentry-trace"])
                self.assertIn(f"{origin.otel.span_id:x}", stored["opentelemetry"]["traceparent"])

    def test_attempt_inherits_nothing_from_a_request_or_an_earlier_attempt(self):
        def job(run):
            sentry_sdk.set_tag(f"attempt{run.attempt}", "yes")
            raise OSError

        with Client() as plain:
            plain.timers("hooks").set("a", after=0)
        with request() as origin:
            self.run_all(job, retries=1, backoff=(0, 0))
        tags = self.sdks.sent("event")[1]["tags"]
        self.assertEqual({name for name in tags if "uring." not in name}, {"attempt2"})
        self.assertEqual((tags["uring.job"], tags["uring.timer"]), ("hooks", "a"))
        self.assertNotIn(origin.sentry, dict(self.sdks.errors()).values())
        self.assertEqual([span.parent for span in self.sdks.otel_spans("hooks")], [None, None])

    def test_instrumenting_twice_changes_nothing(self):
        instrument(self.client)
        self.timers.set("a", after=0)
        self.run_all()
        found = self.sdks.errors(), self.sdks.sentry_spans("hooks"), self.sdks.otel_spans("hooks")
        self.assertEqual([len(each) for each in found], [1, 1, 1])

    def test_shared_exception_is_an_event_in_each_attempt(self):
        self.timers.set("a", after=0)
        self.run_all(mock.Mock(side_effect=OSError()), retries=2, backoff=(0, 0))
        self.assertEqual(len(self.sdks.errors()), 3)

    def test_error_that_the_job_has_reported_is_not_reported_again(self):
        def job(run):
            try:
                raise OSError
            except OSError:
                sentry_sdk.capture_exception()
                raise

        self.timers.set("a", after=0)
        self.run_all(job)
        self.assertEqual(len(self.sdks.errors()), 1)

    def test_failing_hook_and_unfit_data_are_one_event_each(self):
        @self.client.around_jobs
        @contextmanager
        def hook(run):
            if run.timer == "a":
                raise KeyError
            yield

        with request() as origin:
            self.timers.set_many({"a": {"after": 0, "data": 1}, "b": {"after": 0, "data": "x"}})
        self.timers = self.client.timers("hooks", data_type=int)
        self.run_all(lambda run: None)
        expected = [("InvalidValue", origin.sentry), ("KeyError", origin.sentry)]
        self.assertEqual(sorted(self.sdks.errors()), expected)

    def test_recurring_timer_is_rewritten_only_with_its_options_and_is_linked(self):
        revisions = []
        for data in 1, 1, 2:
            with request() as origin:
                self.timers.set("a", every=360 * 86400, data=data)
            revisions += [each.revision for each in self.client.keys("timers/hooks/timer/")]
        self.assertEqual([each == revisions[0] for each in revisions], [True, True, False])
        self.timers.start(lambda run: None)
        self.node.advance(days=360)
        (span,) = self.sdks.otel_spans("hooks")
        self.assertEqual((span.parent, span.links[0].context.span_id), (None, origin.otel.span_id))
        (span,) = self.sdks.sentry_spans("hooks")
        self.assertEqual(span["links"][0]["trace_id"], origin.sentry)
        self.assertNotEqual(span["trace_id"], origin.sentry)

    def test_large_baggage_is_left_out(self):
        self.addCleanup(context.detach, context.attach(baggage.set_baggage("a", "b" * 2000)))
        with request():
            self.timers.set("a", after=60)
        self.assertEqual(list(self.stored("a")["trace"]["opentelemetry"]), ["traceparent"])

    def test_garbled_trace_is_ignored(self):
        headers = {"sentry-trace": "é", "traceparent": "00-x", "baggage": 7}
        traces = [
            7,
            "text",
            {"sentry": [], "uring": {"chain": 7}},
            {"sentry": headers, "opentelemetry": headers},
        ]
        for name, garbled in enumerate(traces):
            self.timers.set(str(name), after=0)
            record = {**self.stored(name), "trace": garbled}
            self.client.put(f"timers/hooks/timer/{name}", json.dumps(record))
        self.run_all(lambda run: None)
        self.assertEqual((len(self.sdks.otel_spans("hooks")), self.sdks.errors()), (4, []))

    def test_broken_sdk_fails_neither_the_call_nor_the_job_nor_the_other_sdk(self):
        with request() as origin:
            pass
        self.patch(sentry_sdk, "get_traceparent", lambda: 1 / 0)
        self.patch(sentry_sdk, "start_span", lambda **options: 1 / 0)
        with trace.use_span(trace.NonRecordingSpan(origin.otel)):
            self.timers.set("a", after=0)
        self.run_all(lambda run: None)
        self.assertEqual(self.timers.list(), [])
        self.assertEqual(self.sdks.otel_spans("hooks")[0].parent.span_id, origin.otel.span_id)

    def test_only_schedules_check_in_and_only_with_monitors(self):
        errors = [None, Snooze(0), OSError(), None]

        def job(run):
            if error := errors.pop(0):
                raise error

        options = {"cron": "0 3 1 1 *", "zone": "Europe/Berlin", "retries": 1, "backoff": (0, 0)}
        self.client.schedule("shop.export", **options).start(job)
        self.node.advance(days=366)
        self.assertEqual(self.sdks.sent("check_in"), [])
        sentry.instrument(self.client, monitors=True)
        self.timers.set("a", after=0)
        self.run_all(lambda run: None)
        self.node.advance(days=366)
        sent = self.sdks.sent("check_in")
        statuses = ["in_progress", "in_progress", "in_progress", "ok"]
        self.assertEqual([each["status"] for each in sent], statuses)
        identifiers = [each["check_in_id"] for each in sent]
        self.assertEqual([identifiers.index(each) for each in identifiers], [0, 0, 0, 0])
        self.assertEqual({each["monitor_slug"] for each in sent}, {"shop-export"})
        schedule = {"type": "crontab", "value": "0 3 1 1 *"}
        expected = {"schedule": schedule, "timezone": "Europe/Berlin"}
        self.assertEqual(sent[0]["monitor_config"], expected)

    def check_ins_of_failing_schedule(self, error, **options):
        """Return the status and the ``max_runtime`` of each check-in of one run."""
        sentry.instrument(self.client, monitors=True)
        schedule = self.client.schedule("export", cron="0 3 1 1 *", **options)
        schedule.start(mock.Mock(side_effect=error))
        self.node.advance(days=366)
        self.node.advance(days=1)
        sent = self.sdks.sent("check_in")
        sent = [each for each in sent if each["check_in_id"] == sent[0]["check_in_id"]]
        return [(each["status"], each["monitor_config"].get("max_runtime")) for each in sent]

    def test_only_the_last_failure_is_an_error_and_the_runtime_covers_the_backoff(self):
        options = {"retries": 1, "time_limit": 3600, "backoff": (7200, 7200)}
        expected = [("in_progress", 61), ("in_progress", 121), ("in_progress", 61), ("error", 61)]
        self.assertEqual(self.check_ins_of_failing_schedule(OSError, **options), expected)

    def test_giving_up_is_an_error_although_retries_remain(self):
        expected = [("in_progress", None), ("error", None)]
        self.assertEqual(self.check_ins_of_failing_schedule(GiveUp, retries=5), expected)

    def test_long_names_with_the_same_beginning_have_their_own_monitors(self):
        sentry.instrument(self.client, monitors=True)
        for name in "charge", "refund":
            path = f"company.billing.subscriptions.scheduled_jobs.nightly.{name}"
            self.client.schedule(path, cron="0 3 1 1 *").start(lambda run: None)
        self.node.advance(days=366)
        slugs = {each["monitor_slug"] for each in self.sdks.sent("check_in")}
        self.assertEqual([len(each) for each in slugs], [50, 50])

    def test_anything_but_a_client_is_refused(self):
        for module in sentry, opentelemetry:
            for wrong in self.timers, Client, None:
                self.assertRaisesRegex(TypeError, "Client", module.instrument, wrong)
