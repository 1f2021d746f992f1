"""The REST client's requests, and its results, with a stub of the server."""

import json
from collections.abc import Coroutine
from typing import Any

from treq.testing import StringStubbingResource, StubTreq
from twisted.internet import defer, error
from twisted.internet.address import IPv4Address
from twisted.internet.defer import Deferred
from twisted.internet.task import Clock
from twisted.python.failure import Failure
from twisted.trial.unittest import SynchronousTestCase
from twisted.web.client import ResponseNeverReceived

from uring.client import Client, RingNode, Swap
from uring.client.errors import ProtocolError
from uring.errors import (
    ERRORS,
    BadRequest,
    Compacted,
    Conflict,
    Forbidden,
    NotFound,
    OutcomeUnknown,
    TooManyFailures,
    Unauthorized,
    Unavailable,
    UringError,
)

ADDRESS = "127.0.0.1:8081"


class ClientTestCase(SynchronousTestCase):
    def setUp(self) -> None:
        self.seen: list[tuple[str, str, Any]] = []
        self.answer: tuple[int, dict[str, str], Any] = (200, {}, None)
        stub = StubTreq(StringStubbingResource(self.respond))
        self.client = Client(ADDRESS, reactor=Clock(), http=stub, retry=False)

    def respond(self, method: Any, url: str, params: Any, headers: Any, data: bytes) -> Any:
        self.params = params
        self.seen.append((method.decode(), url, json.loads(data) if data else None))
        code, names, body = self.answer
        encoded = {name.encode(): value.encode() for name, value in names.items()}
        return code, encoded, b"" if body is None else json.dumps(body).encode()

    def answered(self, code: int, body: Any = None, **headers: str) -> None:
        self.answer = (code, {name.replace("_", "-"): v for name, v in headers.items()}, body)

    def result(self, call: Coroutine[Deferred[Any], Any, Any]) -> Any:
        return self.successResultOf(Deferred.fromCoroutine(call))

    def failed(self, call: Coroutine[Deferred[Any], Any, Any], kind: type[UringError]) -> Any:
        return self.failureResultOf(Deferred.fromCoroutine(call), kind).value


class TokenTests(ClientTestCase):
    """Tokens."""

    def test_sent(self) -> None:
        """A token goes with each request; without one there is no such header."""
        given: list[Any] = []

        def respond(method: Any, url: str, params: Any, headers: Any, data: bytes) -> Any:
            given.append(headers.get(b"Authorization"))
            return 201, {}, b""

        stub = StubTreq(StringStubbingResource(respond))
        for token in ("a.b", None):
            client = Client(ADDRESS, reactor=Clock(), http=stub, token=token)
            self.result(client.put("k", "v"))
        self.assertEqual(given, [[b"Bearer a.b"]] * 2 + [None] * 2)  # the stamp, and the put

    def test_no_token(self) -> None:
        """A malformed token is rejected at once; the error does not contain it."""
        for token in ("", "a b", "a\nb", "\u00fc.x"):
            problem = self.assertRaises(ValueError, Client, ADDRESS, token=token)
            if token:
                self.assertNotIn(token, str(problem))

    def test_refused(self) -> None:
        """Each refusal is an exception of its own."""
        for code, kind in ((401, Unauthorized), (403, Forbidden), (429, TooManyFailures)):
            self.answered(code, {"detail": "no"}, Retry_After="5")
            self.failed(self.client.get("k"), kind)

    def test_calls(self) -> None:
        """Tokens are made, listed, removed."""
        made = {"id": "i", "token": "i.s"}
        self.answered(201, made)
        self.assertEqual(self.result(self.client.add_token("read", "app", ["p/"])), made)
        body = {"role": "read", "name": "app", "prefixes": ["p/"], "certificate": False}
        self.assertEqual(self.seen[-1], ("POST", f"http://{ADDRESS}/tokens", body))
        self.answered(200, [made])
        self.assertEqual(self.result(self.client.tokens()), [made])
        self.answered(200, {"id": "i"})
        self.result(self.client.remove_token("i"))
        self.assertEqual(self.seen[-1][:2], ("DELETE", f"http://{ADDRESS}/tokens/i"))
        self.answered(404, {"code": "not_found", "detail": "no such token"})
        self.failed(self.client.remove_token("i"), NotFound)


class KeyTests(ClientTestCase):
    """Keys and values."""

    def test_old_revisions(self) -> None:
        """Reads of an old revision name it, for every page of a list."""
        item = {"key": "k", "value": "v", "created": 2, "revision": 3, "version": 2}
        self.answered(200, item)
        self.assertEqual(self.result(self.client.get("k", revision=7)), "v")
        self.assertEqual(self.params, {b"revision": [b"7"]})
        self.result(self.client.get("k", revision=8, detail=True))
        self.assertEqual(self.params, {b"revision": [b"8"], b"detail": [b"true"]})
        self.answered(200, {"revision": 9, "items": [item]})

        async def keys() -> list[str]:
            return [item.key async for item in self.client.keys(revision=9)]

        self.assertEqual(self.result(keys()), ["k"])
        self.assertEqual(self.params[b"revision"], [b"9"])
        self.answered(410, {"code": "compacted", "detail": "the oldest revision is 9"})
        self.failed(self.client.get("k", revision=1), Compacted)

    def test_put(self) -> None:
        """A put posts the value as JSON."""
        self.answered(201)
        self.result(self.client.put("beep", "boop"))
        self.assertEqual(self.seen, [("POST", f"http://{ADDRESS}/kv/beep", {"value": "boop"})])

    def test_get(self) -> None:
        """A get returns the value, and None for a missing key."""
        self.answered(200, {"key": "beep", "value": "boop"})
        self.assertEqual(self.result(self.client.get("beep")), "boop")
        self.answered(404, {"code": "not_found"})
        self.assertIsNone(self.result(self.client.get("beep")))

    def test_keys_are_escaped(self) -> None:
        """A slash, a percent sign, and any letter of a key stay within its one segment."""
        self.answered(201)
        self.result(self.client.put("a/b%20\u00e9?#", "x"))
        self.assertEqual(self.seen[0][1], f"http://{ADDRESS}/kv/a%2Fb%2520%C3%A9%3F%23")

    def test_batch(self) -> None:
        """A batch returns a reply for each command in order, including errors."""
        refusal = {"code": 503, "data": None, "error": {"detail": "no leader"}}
        self.answered(200, [{"code": 201, "data": None}, refusal])
        commands = [("Put", {"key": "a", "store": "b"}), ("Get", {"key": "c"})]
        stored, refused = self.result(self.client.batch(commands, stale=True))
        self.assertEqual((stored.code, stored.data), (201, None))
        self.assertRaises(Unavailable, refused.expect, 200)
        self.assertEqual(self.params, {b"consistency": [b"stale"]})
        body = [{"Put": {"key": "a", "store": "b"}}, {"Get": {"key": "c"}}]
        self.assertEqual(self.seen, [("POST", f"http://{ADDRESS}/kv", body)])

    def test_batch_that_is_no_batch(self) -> None:
        """Invalid answers to a batch are errors."""
        wrong: list[Any] = [None, {}, [], [{}], ["x"], [{"code": 200, "data": None}] * 2]
        for body in wrong:
            self.answered(200, body)
            self.failed(self.client.batch([("Get", {"key": "a"})]), ProtocolError)

    def test_cas(self) -> None:
        """A compare-and-swap returns whether it stored, otherwise the current value."""
        self.answered(201)
        self.assertEqual(self.result(self.client.cas("k", None, "b")), Swap(True))
        self.assertEqual(self.seen[0][2], {"check": None, "store": "b"})
        self.answered(409, {"key": "k", "value": "c"})
        self.assertEqual(self.result(self.client.cas("k", "a", "b")), Swap(False, "c"))

    def test_delete(self) -> None:
        """A delete returns the old value, and None if there was none."""
        self.answered(200, {"key": "k", "value": "old"})
        self.assertEqual(self.result(self.client.delete("k")), "old")
        self.answered(404, {"code": "not_found"})
        self.assertIsNone(self.result(self.client.delete("k")))


class RingTests(ClientTestCase):
    """The ring."""

    def test_nodes(self) -> None:
        """The nodes of a ring are returned in order."""
        self.answered(200, [{"id": "n1", "vnodes": [0, 1]}, {"id": "n2", "vnodes": [2]}])
        nodes = [RingNode("n1", (0, 1)), RingNode("n2", (2,))]
        self.assertEqual(self.result(self.client.ring_nodes()), nodes)
        self.assertEqual(self.result(self.client.add_ring_node("n2")), nodes)
        self.assertEqual(self.result(self.client.remove_ring_node("n/3")), nodes)
        self.assertEqual(self.seen[-1][:2], ("DELETE", f"http://{ADDRESS}/mring/node/n%2F3"))

    def test_size(self) -> None:
        """A ring without a size has None."""
        self.answered(404, {"code": "not_found"})
        self.assertIsNone(self.result(self.client.ring_size()))
        self.answered(200, {"size": 64})
        self.assertEqual(self.result(self.client.ring_size()), 64)

    def test_not_a_ring(self) -> None:
        """An answer that is not a ring is a protocol error."""
        self.answered(200, {"nodes": 3})
        self.failed(self.client.ring_nodes(), ProtocolError)


class MemberTests(ClientTestCase):
    """Members."""

    def test_force_is_sent_as_a_query_parameter(self) -> None:
        for force, wanted in ((False, {}), (True, {b"force": [b"true"]})):
            self.result(self.client.remove_member(2, force))
            self.assertEqual((self.seen[-1][0], self.params), ("DELETE", wanted))

    def test_members(self) -> None:
        """Members are returned with their ids as numbers."""
        members = [{"id": 1, "address": "a:1", "voter": True}, {"id": 2, "address": "b:2"}]
        self.answered(200, {"members": members})
        self.assertEqual(self.result(self.client.members()), {1: "a:1", 2: "b:2"})

    def test_not_members(self) -> None:
        """A status with invalid members is a protocol error."""
        self.answered(200, {"members": [1]})
        self.failed(self.client.members(), ProtocolError)

    def test_register(self) -> None:
        """A member is added by its id, with an address only if one is given."""
        self.result(self.client.register(2))
        self.result(self.client.add_member(3, "c:3"))
        self.assertEqual([body for _, _, body in self.seen], [None, {"address": "c:3"}])


class ErrorTests(ClientTestCase):
    """Refusals."""

    def test_codes(self) -> None:
        """Each code raises the exception of its own, with the text of the problem."""
        for code, kind in ERRORS.items():
            if code == "other_cluster":  # the client waits, and then switches to that cluster
                continue
            problem = {"code": code, "detail": f"because {code}", "retry_after": 7}
            self.answered(kind.status, problem)
            found = self.failed(self.client.put("k", "v"), kind)
            self.assertIs(type(found), kind)
            self.assertEqual((str(found), found.retry_after), (f"because {code}", 7))

    def test_unknown_codes(self) -> None:
        """An unknown code raises the exception of its status, and is kept as ``code``."""
        for status, kind in ((409, Conflict), (499, BadRequest), (503, Unavailable)):
            self.answered(status, {"code": "from_the_future", "detail": "new"})
            found = self.failed(self.client.put("k", "v"), kind)
            self.assertEqual((found.code, found.definite), ("from_the_future", True))

    def test_other_servers(self) -> None:
        """The error for an answer of another program has its status and an excerpt."""
        self.answered(502, "<h1>Bad  Gateway</h1>")
        found = self.failed(self.client.put("k", "v"), ProtocolError)
        self.assertEqual(str(found), "status 502: <h1>Bad Gateway</h1>")
        self.assertFalse(found.definite)


class Lost:
    """An HTTP client whose every request fails in one way."""

    def __init__(self, failure: Exception) -> None:
        self.failure = failure

    def request(self, *args: Any, **kwargs: Any) -> Deferred[Any]:
        return defer.fail(self.failure)


class LostTests(ClientTestCase):
    """Requests without an answer."""

    def test_refused_connection(self) -> None:
        """A request that could not be sent certainly had no effect."""
        lost = Lost(error.ConnectionRefusedError())
        client = Client(ADDRESS, reactor=Clock(), http=lost, retry=False)
        self.assertTrue(self.failed(client.put("k", "v"), Unavailable).definite)

    def test_lost_write(self) -> None:
        """After a lost answer, the outcome of a write is unknown, that of a read is not."""
        for failure in (error.ConnectionLost(), defer.TimeoutError()):
            client = Client(ADDRESS, reactor=Clock(), http=Lost(failure), retry=False)
            self.assertFalse(self.failed(client.put("k", "v"), OutcomeUnknown).definite)
            self.failed(client.get("k"), Unavailable)

    def test_cancelled(self) -> None:
        """A cancelled call raises CancelledError, and is not repeated at another node."""
        ways: list[Exception] = [
            defer.CancelledError(),
            ResponseNeverReceived([Failure(defer.CancelledError())]),
            error.ConnectingCancelledError(IPv4Address("TCP", "127.0.0.1", 8081)),
            error.DNSLookupError("cancelled while the name was looked up"),
        ]
        for way in ways:
            asked: list[Deferred[Any]] = []

            class Hanging:
                def request(self, *args: Any, **kwargs: Any) -> Deferred[Any]:
                    asked.append(Deferred(lambda it: it.errback(way)))  # noqa: B023
                    return asked[-1]  # noqa: B023

            client = Client(ADDRESS, "b:1", reactor=Clock(), http=Hanging())
            call = Deferred.fromCoroutine(client.put("k", "v"))
            call.cancel()
            self.failureResultOf(call, defer.CancelledError)
            self.assertEqual(len(asked), 1)

    def test_time_out(self) -> None:
        """If a node does not answer in time, the next one is asked."""
        clock = Clock()
        answers: list[Deferred[Any]] = [Deferred(), Deferred()]
        urls: list[bytes] = []

        class Hanging:
            def request(self, method: str, url: bytes, **kwargs: Any) -> Deferred[Any]:
                urls.append(url)
                return answers[len(urls) - 1]

        client = Client(ADDRESS, "b:1", reactor=clock, http=Hanging(), timeout=3.0)
        call = Deferred.fromCoroutine(client.get("k"))
        clock.advance(2.0)
        self.assertEqual(urls[1], b"http://b:1/kv/k")
        clock.advance(1.0)
        self.failureResultOf(call, Unavailable)
