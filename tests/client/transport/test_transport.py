"""Several endpoints: the conditions for asking another node."""

from collections.abc import Callable
from typing import Any

from OpenSSL import SSL
from twisted.internet import error
from twisted.internet.defer import CancelledError, Deferred, fail, succeed
from twisted.internet.task import Clock
from twisted.internet.testing import StringTransport
from twisted.trial.unittest import SynchronousTestCase

from tests.client.transport.fake_response import Response
from uring.client import Client
from uring.client.errors import TlsNotSpoken, Unreachable
from uring.client.transport.failover import Limits, Transport
from uring.client.transport.node_transport import NodeTransport
from uring.client.transport.requests import Answer, Request
from uring.client.transport.treq_client import TreqClient
from uring.errors import NoLeader, OutcomeUnknown, Unavailable
from uring.utils.runtime.twisted import TwistedRuntime

Behaviour = Callable[[], Deferred[Any]]


class Stalled(Response):
    """An answer whose body the test sends."""

    protocol: Any = None

    def deliverBody(self, protocol: Any) -> None:
        self.protocol = protocol


class TransportTestCase(SynchronousTestCase):
    """Nodes with a behaviour for each address."""

    def setUp(self) -> None:
        self.clock = Clock()
        self.asked: list[str] = []
        self.behaviours: dict[str, Behaviour] = {}

    def request(self, method: str, url: bytes, **options: Any) -> Deferred[Any]:
        host = url.split(b"/")[2].decode()
        self.asked.append(host)
        return self.behaviours[host]()

    def transport(self, *endpoints: str, timeout: float = 10.0, **options: bool) -> Transport:
        limits = Limits(timeout, timeout / 2, **{"retry": False, "wait_for_ready": True, **options})
        runtime, http = TwistedRuntime(self.clock), TreqClient(self.clock, self)
        return NodeTransport(runtime, runtime.network(None), endpoints, limits, http=http)

    def ask(self, transport: Transport, request: Request) -> Deferred[Answer]:
        return Deferred.fromCoroutine(transport.ask(request))


class TransportTests(TransportTestCase):
    def test_unreachable(self) -> None:
        """If a node cannot be reached, the next one is asked, also by later requests."""
        self.behaviours = {
            "a:1": lambda: fail(error.ConnectionRefusedError()),
            "b:1": lambda: succeed(Response(201)),
        }
        transport = self.transport("a:1", "b:1")
        put = Request("POST", "/kv/a", b"{}")
        self.assertEqual(self.successResultOf(self.ask(transport, put)).code, 201)
        self.successResultOf(self.ask(transport, put))
        self.assertEqual(self.asked, ["a:1", "b:1", "b:1"])

    def test_nobody(self) -> None:
        """If no node can serve, the error of a node that has answered is raised."""
        self.behaviours = {
            "a:1": lambda: fail(error.ConnectionRefusedError()),
            "b:1": lambda: succeed(Response(503, b'{"code":"no_leader"}')),
        }
        for endpoints in (("a:1", "b:1"), ("b:1", "a:1")):
            asking = self.ask(self.transport(*endpoints), Request("GET", "/kv/a"))
            self.failureResultOf(asking, NoLeader)

    def test_nobody_there(self) -> None:
        """If no node can be reached, the error names all endpoints with their reasons."""
        self.behaviours = {
            "a:1": lambda: fail(error.ConnectionRefusedError()),
            "b:1": lambda: fail(error.DNSLookupError()),
        }
        asking = self.ask(self.transport("a:1", "b:1"), Request("GET", "/kv/a"))
        text = str(self.failureResultOf(asking, Unreachable).value)
        for part in ("a:1 (connection refused)", "b:1 (unknown host name)", "Client('"):
            self.assertIn(part, text)

    def test_retry(self) -> None:
        """All nodes are tried again until the timeout, with increasing pauses."""
        self.behaviours = {name: lambda: succeed(Response(503)) for name in ("a:1", "b:1")}
        answer = self.ask(self.transport("a:1", "b:1", retry=True), Request("GET", "/"))
        self.clock.pump([0.05] * 100)
        self.assertNoResult(answer)
        self.behaviours["a:1"] = lambda: succeed(Response(200))
        self.clock.pump([0.05] * 40)
        self.assertEqual(self.successResultOf(answer).code, 200)
        self.assertLess(len(self.asked), 30)

    def test_time_is_up(self) -> None:
        """A call ends at its timeout, whatever the nodes do."""
        behaviours: list[Behaviour] = [
            lambda: succeed(Response(503)),
            lambda: fail(error.ConnectionRefusedError()),
            lambda: Deferred(),
        ]
        for behaviour in behaviours:
            self.behaviours = {"a:1": behaviour, "b:1": behaviour}
            transport = self.transport("a:1", "b:1", timeout=3.0, retry=True)
            answer = self.ask(transport, Request("GET", "/"))
            self.clock.pump([0.05] * 55)
            self.assertNoResult(answer)
            self.clock.pump([0.05] * 10)
            self.failureResultOf(answer, Unavailable)

    def test_hanging_node(self) -> None:
        """A node that does not answer leaves time for the next one."""
        self.behaviours = {"a:1": lambda: Deferred(), "b:1": lambda: succeed(Response(200))}
        answer = self.ask(self.transport("a:1", "b:1", timeout=4.0), Request("GET", "/"))
        self.clock.pump([0.1] * 21)
        self.assertEqual(self.successResultOf(answer).code, 200)

    def test_nothing_to_wait_for(self) -> None:
        """Errors that waiting does not solve are raised at once."""
        self.behaviours = {"a:1": lambda: fail(error.ConnectionRefusedError())}
        transport = self.transport("a:1", retry=True, wait_for_ready=False)
        self.failureResultOf(self.ask(transport, Request("GET", "/")), Unreachable)
        self.behaviours = {"a:1": lambda: fail(SSL.Error([("SSL", "", "wrong version number")]))}
        transport = self.transport("https://a:1", retry=True)
        self.failureResultOf(self.ask(transport, Request("GET", "/")), TlsNotSpoken)
        self.behaviours = {"a:1": lambda: succeed(Response(503))}
        transport = self.transport("a:1", retry=True, wait_for_ready=False)
        waiting = self.ask(transport, Request("GET", "/"))
        self.assertNoResult(waiting)  # an election may be under way
        waiting.cancel()
        self.failureResultOf(waiting, CancelledError)

    def test_unknown_outcome(self) -> None:
        """A write whose outcome is unknown is only repeated if it is repeatable."""
        self.behaviours = {
            "a:1": lambda: fail(error.ConnectionLost()),
            "b:1": lambda: succeed(Response(201)),
        }
        put = Request("POST", "/kv/a", b"{}")
        self.failureResultOf(self.ask(self.transport("a:1", "b:1"), put), OutcomeUnknown)
        self.assertEqual(self.asked, ["a:1"])
        again = Request("POST", "/kv/a", b"{}", repeatable=True)
        answer = self.ask(self.transport("a:1", "b:1"), again)
        self.assertEqual(self.successResultOf(answer).code, 201)

    def test_unknown_outcome_as_an_answer(self) -> None:
        """The status 504 is treated as an unknown outcome."""
        self.behaviours = {
            "a:1": lambda: succeed(Response(504)),
            "b:1": lambda: succeed(Response(201)),
        }
        put = Request("POST", "/kv/a", b"{}")
        answer = self.ask(self.transport("a:1", "b:1"), put)
        self.assertEqual(self.successResultOf(answer).code, 504)
        again = Request("POST", "/kv/a", b"{}", repeatable=True)
        answer = self.ask(self.transport("a:1", "b:1"), again)
        self.assertEqual(self.successResultOf(answer).code, 201)

    def test_refused_repetition_was_taken_for_all_attempts(self) -> None:
        """If a node refuses the repetition, the outcome of the first attempt is still unknown."""
        again = Request("POST", "/kv/a", b"{}", repeatable=True)
        refusals: list[Behaviour] = [
            lambda: succeed(Response(503)),
            lambda: succeed(Response(507)),
            lambda: fail(error.ConnectionRefusedError()),
        ]
        for refusal in refusals:
            self.behaviours = {"a:1": lambda: fail(error.ConnectionLost()), "b:1": refusal}
            answer = self.ask(self.transport("a:1", "b:1"), again)
            self.failureResultOf(answer, OutcomeUnknown)

    def test_repetition_that_is_decided(self) -> None:
        """An answer of the replicated state to the repetition also holds for the first attempt."""
        again = Request("DELETE", "/kv/a", repeatable=True)
        for code in (200, 404, 409, 412):
            self.behaviours = {
                "a:1": lambda: fail(error.ConnectionLost()),
                "b:1": lambda code=code: succeed(Response(code)),  # type: ignore[misc]
            }
            answer = self.successResultOf(self.ask(self.transport("a:1", "b:1"), again))
            self.assertEqual((answer.code, answer.is_repeated), (code, True))

    def test_refused_read_is_only_refused(self) -> None:
        """A read has no unknown outcome, however its attempts ended."""
        self.behaviours = {
            "a:1": lambda: fail(error.ConnectionLost()),
            "b:1": lambda: succeed(Response(503)),
        }
        answer = self.ask(self.transport("a:1", "b:1"), Request("GET", "/kv/a"))
        self.failureResultOf(answer, Unavailable)

    def test_refusals_are_answers(self) -> None:
        """A request that a node rejects is not sent to others."""
        for code in (400, 404, 409, 412, 413, 507):
            self.asked.clear()
            self.behaviours = {"a:1": lambda code=code: succeed(Response(code))}  # type: ignore[misc]
            answer = self.ask(self.transport("a:1", "b:1"), Request("GET", "/"))
            self.assertEqual(self.successResultOf(answer).code, code)
            self.assertEqual(self.asked, ["a:1"])

    def test_body(self) -> None:
        """The body is there as JSON, or as a text if it is none."""
        for body, data in ((b'{"a":1}', {"a": 1}), (b"[+]disk ok", "[+]disk ok"), (b"", None)):
            self.behaviours = {"a:1": lambda body=body: succeed(Response(200, body))}  # type: ignore[misc]
            answer = self.successResultOf(self.ask(self.transport("a:1"), Request("GET", "/")))
            self.assertEqual(answer.data, data)


class FetchTests(TransportTestCase):
    """Bodies that are too large to be kept in memory."""

    def fetch(self, take: Callable[[bytes], None]) -> tuple[Deferred[None], Any]:
        response = Stalled(200, b"")
        response.length = 100
        self.behaviours = {"a:1": lambda: succeed(response)}
        client = Client("a:1", reactor=self.clock, http=self, attempt_timeout=5.0)
        fetching = Deferred.fromCoroutine(client._context.transport.fetch("/backup", take))
        return fetching, response.protocol

    def test_silence(self) -> None:
        """A body may be slow, but fails when no piece comes for the time of one attempt."""
        taken: list[bytes] = []
        fetching, protocol = self.fetch(taken.append)
        for _ in range(3):
            self.clock.advance(4)
            protocol.dataReceived(b"x")
        self.assertNoResult(fetching)
        self.clock.advance(5)
        self.assertIn("no answer", str(self.failureResultOf(fetching, Unavailable).value))
        protocol.dataReceived(b"late")
        self.assertEqual(taken, [b"x"] * 3)

    def test_cancelled(self) -> None:
        """The connection is closed when a piece comes that nobody waits for."""
        fetching, protocol = self.fetch(lambda chunk: None)
        connection = StringTransport()
        protocol.makeConnection(connection)
        fetching.cancel()
        self.failureResultOf(fetching, CancelledError)
        protocol.dataReceived(b"x")
        self.assertTrue(connection.disconnecting)

    def test_full_disk(self) -> None:
        """An error of the local file is raised unchanged."""

        def take(chunk: bytes) -> None:
            raise OSError(28, "No space left on device")

        fetching, protocol = self.fetch(take)
        protocol.dataReceived(b"x")
        self.failureResultOf(fetching, OSError)
        self.assertEqual(self.clock.getDelayedCalls(), [])
