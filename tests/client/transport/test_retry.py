"""Repetitions after a lost answer: nothing takes effect twice."""

import json
from collections.abc import Coroutine
from typing import Any

from twisted.internet import error
from twisted.internet.defer import Deferred, fail, succeed
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from tests.client.transport.fake_response import Response
from tests.selection import slow
from uring.client import Client, put_op
from uring.errors import Conflict, NotFound, NotSupported, OutcomeUnknown, Unavailable


class RetryTests(SynchronousTestCase):
    """A client with default options, whose first answer gets lost."""

    def setUp(self) -> None:
        self.clock = Clock()
        self.client = Client("a:1", "b:1", reactor=self.clock, http=self)
        self.sent: list[tuple[str, str, Any]] = []
        """Method, path and idempotency key of each request."""
        self.then: tuple[int, Any] = (200, None)
        """How every request after the first is answered."""

    def request(self, method: str, url: bytes, **options: Any) -> Deferred[Any]:
        if url.endswith(b"/stamp"):  # a node of an earlier release; see test_stamps.py
            return succeed(Response(404, b'{"code":"not_found"}'))
        key = options.get("headers", {}).get("Idempotency-Key")
        self.sent.append((method, "/" + url.decode().split("/", 3)[3], key))
        if len(self.sent) == 1:
            return fail(error.ConnectionLost())
        status, body = self.then
        return succeed(Response(status, json.dumps(body).encode()))

    def done(self, call: Coroutine[Deferred[Any], Any, Any], status: int, body: Any = None) -> Any:
        """Return the result of a call whose second attempt gets this answer."""
        self.sent.clear()
        self.then = status, body
        return self.successResultOf(Deferred.fromCoroutine(call))

    def failed(
        self, call: Coroutine[Any, Any, Any], kind: Any, status: int, body: Any = None
    ) -> int:
        """Let a call fail; return how often it was sent."""
        self.sent.clear()
        self.then = status, body
        running = Deferred.fromCoroutine(call)
        self.clock.pump([0.1] * 110)
        self.failureResultOf(running, kind)
        return len(self.sent)

    def test_writes(self) -> None:
        """A write is sent again, under the same idempotency key, to the next node."""
        self.done(self.client.put("k", "v"), 201)
        (first, second) = self.sent
        self.assertEqual(first, second)
        self.assertTrue(first[2])

    def test_without(self) -> None:
        """Without ``retry``, a write is sent once, and its outcome is unknown."""
        self.client = Client("a:1", "b:1", reactor=self.clock, http=self, retry=False)
        self.assertEqual(self.failed(self.client.put("k", "v"), OutcomeUnknown, 201), 1)
        self.assertIsNone(self.sent[0][2])

    def test_lists(self) -> None:
        """A batch has no idempotency key: it is repeated only if it is read-only."""
        put, get = ("Put", {"key": "k", "store": "v"}), ("Get", {"key": "k"})
        self.assertEqual(self.failed(self.client.batch([get, put]), OutcomeUnknown, 200), 1)
        (found,) = self.done(self.client.batch([get]), 200, [{"code": 200, "data": "v"}])
        self.assertEqual(found.data, "v")

    @slow
    def test_proxies(self) -> None:
        """The error page of a proxy does not tell whether the node has got the request."""
        self.sent.append(("", "", ""))  # no answer is lost
        put = [("Put", {"key": "k", "store": "v"})]
        for answer in ((503, "upstream reset"), (404, "404 page not found"), (200, "<html>")):
            self.then = answer
            batching = Deferred.fromCoroutine(self.client.batch(put))
            self.failureResultOf(batching, OutcomeUnknown)
            for call in (self.client.put("k", "v"), self.client.revoke(7)):
                self.assertGreater(self.failed(call, OutcomeUnknown, *answer), 5)
        self.failed(self.client.get("k"), Unavailable, 404, "404 page not found")

    def test_tokens(self) -> None:
        """Creating a token is not repeated: the first secret would be lost."""
        self.assertEqual(self.failed(self.client.add_token("admin"), OutcomeUnknown, 201), 1)

    def test_removals(self) -> None:
        """A repeated removal succeeds if the first attempt has removed the object."""
        for call in (
            self.client.remove_member(3),
            self.client.remove_token("i"),
            self.client.revoke(7),
        ):
            self.done(call, 404, {"code": "not_found"})
        self.sent.append(("", "", ""))  # no answer is lost from now on
        removing = Deferred.fromCoroutine(self.client.remove_member(3))
        self.failureResultOf(removing, NotFound)

    def test_plans(self) -> None:
        """After a repeated commit, a conflict may come from the first attempt."""
        self.failed(self.client.commit_ring({}), OutcomeUnknown, 409)
        self.sent.append(("", "", ""))
        self.failureResultOf(Deferred.fromCoroutine(self.client.commit_ring({})), Conflict)

    def test_checks(self) -> None:
        """Failed checks are an answer, and not a reason to try again."""
        told = self.done(self.client.checks(), 503, "[-]leader failed")
        self.assertIn("leader failed", told)

    def test_default_time(self) -> None:
        """Calls survive an outage of less than ten seconds."""
        self.sent.append(("", "", ""))
        self.then = 503, {"code": "no_leader"}
        calls = [Deferred.fromCoroutine(self.client.get("k")) for _ in range(2)]
        self.clock.pump([0.1] * 85)
        self.then = 200, {"value": "v"}
        self.clock.pump([0.1] * 12)
        self.assertEqual([self.successResultOf(call) for call in calls], ["v", "v"])
        self.assertGreaterEqual(self.failed(self.client.get("k"), Unavailable, 503), 5)

    def test_etcd(self) -> None:
        """If etcd has no room for the marker of a write, only a harmless one is repeated."""
        self.sent.append(("", "", ""))  # the first answer is not lost
        self.then = 501, {"code": "not_supported", "detail": ""}
        putting = Deferred.fromCoroutine(self.client.put("k", "v"))
        self.failureResultOf(putting, NotSupported)
        self.assertEqual([bool(key) for _, _, key in self.sent], [False, True, False])
        self.sent.clear()
        answer = self.request

        def without_room(method: str, url: bytes, **options: Any) -> Deferred[Any]:
            if "Idempotency-Key" in options.get("headers", {}):
                return succeed(Response(501, b'{"code": "not_supported", "detail": ""}'))
            return answer(method, url, **options)

        self.request = without_room
        self.assertEqual(self.failed(self.client.put("k", "v"), OutcomeUnknown, 201), 1)
        result = {"succeeded": True, "revision": 2, "results": []}
        self.done(self.client.txn(then=[put_op("k", "v")], repeatable=True), 200, result)
        self.assertEqual([key for _, _, key in self.sent], [None, None])
