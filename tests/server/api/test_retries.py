"""Every request that can change something obeys its idempotency key and conditions, or refuses."""

import time

from twisted.trial.unittest import SynchronousTestCase

from tests.selection import slow
from tests.server.api import entrances
from tests.server.api.retry_cases import (
    CASES,
    EXEMPT,
    HARMLESS,
    ORIGINAL,
    WITHOUT_KEYS,
    Current,
)
from tests.support.each import for_each
from tests.support.fake_engine import FakeEngine
from tests.support.job_keys import timer_keys
from uring.request_handlers.timers import actions

REQUESTS = CASES | WITHOUT_KEYS | HARMLESS
SETS = {
    "rings": "users",
    "partitions": "jobs",
    "assignments": "bots",
    "schedules": "nightly",
    "timers": "mail",
}
LONG_AGO = {"If-Unmodified-Since": "Sat, 01 Jan 2000 00:00:00 GMT"}
HOLDS = {"key": "k", "target": "value", "to": "v"}
FENCED = [name for name in CASES if name.endswith(("{name}/add", "{name}/remove", "{name}/set"))]
NEEDS_NO_STAMP = ("/kv/{key}", "/data/{key}", "/txn", "/assignments/", "Put", "Cas", "Txn")


class Request:
    """The request of one case, and a cluster that is ready for it."""

    def __init__(self, name):
        self.cluster = cluster = entrances.populated()
        self.case = case = REQUESTS[name]
        self.method, target = name.split()
        more = case.prepare(cluster)
        self.body = case.body | more if more else case.body
        self.is_rest = target.startswith("/")
        self.target = case.path or cluster.names.get(target, target)
        if self.is_rest:
            of_set = SETS.get(target.split("/")[1], "other")
            self.target = self.target.format(key="k", name=of_set, worker="b")
        self.before = cluster.data()

    def send(self, key=None, stamp=None):
        if self.is_rest:
            headers = {"Idempotency-Key": key, "Idempotency-Stamp": stamp}
            return self.with_headers({name: it for name, it in headers.items() if it})
        fields = {name: it for name, it in (("idempotency_key", key), ("stamp", stamp)) if it}
        return self.cluster.websocket(self.method, self.target, self.body | fields)

    def with_headers(self, headers):
        return self.cluster.http(self.method, self.target, self.body, headers)


class EntranceTestCase(SynchronousTestCase):
    def setUp(self):
        now = time.time()
        self.patch(time, "time", lambda: now)

    def assert_refused(self, request, reply, *codes):
        self.assertIn(reply[0], codes, reply)
        self.assertEqual(request.cluster.data(), request.before)


class ListTests(SynchronousTestCase):
    def test_every_route_and_command_has_a_case_or_a_reason(self):
        found = entrances.changing_routes() | entrances.changing_commands()
        self.assertEqual(found, {*REQUESTS, *EXEMPT})
        self.assertEqual(entrances.undescribed_routes(), [])


class RetryTests(EntranceTestCase):
    @for_each(CASES)
    def a_retry_changes_nothing_and_reports_no_work(self, name):
        for has_stamp in (False, True):
            request = Request(name)
            cluster = request.cluster
            call = "key", cluster.engine.stamp() if has_stamp else None
            first = request.send(*call)
            done = cluster.data()
            self.assertLess(first[0], 300, first)
            self.assertNotEqual(done, request.before)

            if name not in ("POST /tokens", "MRing Join"):  # their replies cannot be made again
                self.assertEqual(request.send(*call)[0], first[0])
                self.assertEqual(cluster.data(), done)

            cluster.go_back_to(request.before)
            code, data = request.send(*call)
            self.assertEqual(cluster.data(), request.before)
            match request.case.retry:
                case int(status):
                    self.assertEqual(code, status, data)
                case Current(path):
                    self.assertEqual((code, data), cluster.http("GET", path))
                case expected:
                    self.assertEqual(
                        (code, data), first if expected is ORIGINAL else (200, expected)
                    )

    @for_each(WITHOUT_KEYS)
    def a_key_that_cannot_be_obeyed_is_refused(self, name):
        request = Request(name)
        reply = request.send("key")
        self.assert_refused(request, reply, 400)
        self.assertIn("idempotency", reply[1]["detail"].lower())

    @slow
    def test_on_etcd_only_a_single_write_of_keys_takes_a_key(self):
        self.patch(FakeEngine, "stamp", lambda engine: None)
        for name in CASES:
            if name != "KV Delete" and not any(each in name for each in NEEDS_NO_STAMP):
                request = Request(name)
                self.assert_refused(request, request.send("key"), 501)


class PageTests(EntranceTestCase):
    """The caller loses every first reply, retries, and continues as the manual says."""

    def setUp(self):
        super().setUp()
        self.cluster = entrances.Cluster()
        self.keys = iter(range(100))

    def retried(self, *request):
        headers = {"Idempotency-Key": next(self.keys)}
        self.cluster.http(*request, headers)
        code, data = self.cluster.http(*request, headers)
        self.assertEqual(code, 200, data)
        return data

    def test_deleting_a_prefix_leaves_no_key(self):
        self.cluster.store({f"cart/{number}": "x" for number in range(7)})
        while self.retried("DELETE", "/kv?prefix=cart/&limit=2", None)["more"]:
            pass
        self.assertEqual(self.cluster.do("GET /kv")["items"], [])

    def test_actions_on_timers_leave_none_out_if_a_page_is_interrupted(self):
        self.patch(actions, "PAGE_TIMERS_MAX", 2)
        for action, state in (("retry-failed", "failed"), ("cancel-many", "waiting")):
            first = timer_keys("mail", "\0", -60, error="OSError", failed=True, attempts=1)
            for name in "abcd":
                self.cluster.store(
                    timer_keys("mail", name, -60, error="E", failed=True, attempts=1)
                )
            self.cluster.store(first)
            path, body = f"/timers/mail/{action}", {"prefix": ""}
            before = self.cluster.data()
            headers = {"Idempotency-Key": action}
            self.cluster.http("POST", path, body, headers)
            self.cluster.go_back_to(before)
            _, page = self.cluster.http("POST", path, body, headers)
            while page["cursor"]:
                page = self.cluster.do(f"POST {path}", body | {"cursor": page["cursor"]})
            listing = self.cluster.do(f"GET /timers/mail/list?state={state}")
            self.assertEqual(listing["timers"], [], action)

    def test_a_timer_that_fails_again_before_the_retry_is_not_retried_twice(self):
        def fail(names):
            for name in names:
                self.cluster.store(timer_keys("mail", name, -60, error="E", failed=True))

        self.patch(actions, "PAGE_TIMERS_MAX", 2)
        fail("abcde")
        counts, page = [], {"cursor": ""}
        for names in ("ab", "cd", "e"):
            request = "POST", "/timers/mail/retry-failed", {"cursor": page["cursor"]}
            headers = {"Idempotency-Key": names}
            counts.append(self.cluster.http(*request, headers)[1]["count"])
            fail(names)
            _, page = self.cluster.http(*request, headers)
        self.assertEqual((counts, page["cursor"]), ([2, 2, 1], None))


class ConditionTests(EntranceTestCase):
    @for_each(name for name in REQUESTS if " /" in name)
    def a_condition_or_an_unknown_field_prevents_the_change(self, name):
        request = Request(name)
        for header in ({"If-Match": '"999"'}, {"If-None-Match": "*"}, LONG_AGO):
            self.assert_refused(request, request.with_headers(header), 400, 412)
        if not isinstance(request.body, str | list):  # those are a raw value and a batch
            request.body = {**(request.body or {}), "if_revision": 999}
            self.assert_refused(request, request.send(), 400)

    @for_each(FENCED)
    def a_failed_comparison_prevents_the_change(self, name):
        request = Request(name)
        request.body = request.body | {"compare": [HOLDS, {**HOLDS, "key": "later"}]}
        for key in (None, "key"):
            self.assert_refused(request, request.send(key), 412)
        request.cluster.store({"later": "v"})
        request.before = request.cluster.data()
        self.assert_refused(request, request.send("key"), 409, 412)

    @for_each(FENCED)
    def a_retry_succeeds_although_its_comparison_has_failed_since(self, name):
        request = Request(name)
        request.body = request.body | {"compare": [HOLDS]}
        first = request.send("key")
        self.assertEqual(first[0], 200, first)
        self.assertNotEqual(request.cluster.data(), request.before)
        request.cluster.store({"k": "other"})
        self.assertEqual(request.send("key"), first)

    @for_each(FENCED)
    def a_comparison_is_checked_even_if_there_is_nothing_to_change(self, name):
        request = Request(name)
        if "timer" in request.body:
            request.body = request.body | {"replace": False}
        request.send()
        unfenced = request.send()
        request.body = request.body | {"compare": [HOLDS]}
        self.assertEqual(request.send("key"), unfenced)
        request.cluster.store({"k": "other"})
        self.assertEqual(request.send()[0], 412)

    def test_an_empty_object_counts_as_no_body(self):
        for name in ("DELETE /kv/{key}", "POST /timers/{name}/pause"):
            request = Request(name)
            request.body = {}
            self.assertEqual(request.send()[0], 200)
