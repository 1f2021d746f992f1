"""WebSocket sessions, with and without a real socket."""

import gc
import json
from typing import Any, cast

from autobahn.twisted.websocket import WebSocketServerFactory, WebSocketServerProtocol
from twisted.internet import reactor
from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase, TestCase

from tests.client.transport.refusing_server import Refusing
from uring.client import Client, WebSocketSession
from uring.client.watches import subscription as subscription_module
from uring.errors import Conflict, OutcomeUnknown, Overloaded, Unauthorized, Unavailable, WrongHost


class SessionTestCase(SynchronousTestCase):
    def setUp(self) -> None:
        self.sent: list[Any] = []
        self.clock = Clock()
        self.hung_up = 0
        self.session = WebSocketSession(
            self.clock, lambda text: self.sent.append(json.loads(text)), self.hang_up, 10.0
        )

    def hang_up(self) -> None:
        self.hung_up += 1
        self.session.connection_lost("bye")

    def receive(self, message: Any) -> None:
        self.session.text_received(json.dumps(message).encode())

    def event(self, number: int) -> None:
        self.receive({"Msg": {"channel": "kv", "msg": {"Put": {"n": number}}}})


class RequestTests(SessionTestCase):
    """Requests and replies."""

    def test_replies_out_of_order(self) -> None:
        """Replies are matched by their rid, whatever their order."""
        one = self.session.request("Get", key="a")
        two = self.session.request("Get", key="b")
        rids = [message["Get"]["rid"] for message in self.sent]
        self.receive({"rid": rids[1], "code": 200, "data": "B"})
        self.receive({"rid": rids[0], "code": 200, "data": "A"})
        self.assertEqual(self.successResultOf(one).data, "A")
        self.assertEqual(self.successResultOf(two).data, "B")

    def test_as(self) -> None:
        """A command of another protocol is wrapped in As."""
        self.session.request_as("MRing", "SetSize", size=8).addErrback(lambda _: None)
        self.assertEqual(
            self.sent, [{"As": {"protocol": "MRing", "cmd": {"SetSize": {"rid": 1, "size": 8}}}}]
        )

    def test_select(self) -> None:
        """``select`` returns when the server has confirmed it."""
        selecting = Deferred.fromCoroutine(self.session.select("KV"))
        self.assertNoResult(selecting)
        self.receive({"Selected": {"rid": 1, "protocol": "KV"}})
        self.successResultOf(selecting)

    def test_refusal(self) -> None:
        """An error is raised with its text."""
        asking = Deferred.fromCoroutine(self.session.execute_as("KV", "Put", key="a", store="b"))
        self.receive({"rid": 1, "code": 409, "data": None, "error": {"detail": "not so"}})
        self.assertEqual(str(self.failureResultOf(asking, Conflict).value), "not so")

    def test_missing_key(self) -> None:
        """The value of a missing key is None."""
        getting = Deferred.fromCoroutine(self.session.get("a"))
        self.receive({"rid": 1, "code": 404, "data": None})
        self.assertIsNone(self.successResultOf(getting))

    def test_batch(self) -> None:
        """A batch is one message, and returns all replies, including errors."""
        asking = self.session.batch([("Put", {"key": "a", "store": "b"}), ("Get", {"key": "c"})])
        self.assertEqual(
            self.sent,
            [[{"Put": {"rid": 1, "key": "a", "store": "b"}}, {"Get": {"rid": 2, "key": "c"}}]],
        )
        refusal = {"rid": 2, "code": 503, "data": None, "error": {"detail": "no leader"}}
        self.receive([{"rid": 1, "code": 201, "data": None}, refusal])
        replies = self.successResultOf(asking)
        self.assertEqual([reply.code for reply in replies], [201, 503])
        self.assertRaises(Unavailable, replies[1].expect, 200)

    def test_batch_without_an_end(self) -> None:
        """After a lost connection, the outcome of a batch is unknown; invalid ones are not sent."""
        asking = self.session.batch([("Get", {"key": "a"}), ("Get", {"key": "b"})])
        self.assertRaises(ValueError, self.session.batch, [])
        self.assertRaises(ValueError, self.session.batch, [("Get", {"key": "a"})] * 1025)
        self.assertEqual(len(self.sent), 1)
        self.session.connection_lost("gone")
        self.failureResultOf(asking, OutcomeUnknown)

    def test_time_out(self) -> None:
        """Without a reply in time, the outcome is unknown; a late reply is ignored."""
        asking = self.session.request("Put", key="a", store="b")
        self.clock.advance(10.1)
        self.failureResultOf(asking, OutcomeUnknown)
        self.receive({"rid": 1, "code": 201, "data": None})

    def test_lost_connection(self) -> None:
        """If the connection is lost, the outcome is unknown, and nothing more is sent."""
        asking = self.session.request("Put", key="a", store="b")
        self.session.connection_lost("gone")
        self.failureResultOf(asking, OutcomeUnknown)
        self.assertRaises(Unavailable, self.session.request, "Get", key="a")
        self.assertEqual(len(self.sent), 1)

    def test_nonsense_from_the_server(self) -> None:
        """Invalid messages are ignored."""
        asking = self.session.request("Get", key="a")
        self.session.text_received(b"{")
        nonsense: list[Any] = [1, [], {}, {"rid": 99}, {"rid": None, "error": {}}, {"Msg": 3}]
        for message in nonsense:
            self.receive(message)
        self.assertNoResult(asking)
        self.receive({"rid": 1, "code": 200, "data": "x"})
        self.assertEqual(self.successResultOf(asking).data, "x")

    def test_close(self) -> None:
        """A session can be closed twice."""
        for _ in range(2):
            self.successResultOf(Deferred.fromCoroutine(self.session.close()))
        self.assertEqual(self.hung_up, 1)


class SubscriptionTests(SessionTestCase):
    """Events."""

    def test_iteration(self) -> None:
        """Events are returned in order until the connection ends."""
        got: list[int] = []

        async def read() -> None:
            async for event in self.session.subscribe("kv"):
                got.append(event["Put"]["n"])

        reading = Deferred.fromCoroutine(read())
        self.assertEqual(self.sent, [{"Subscribe": {"channel": "kv"}}])
        for number in range(3):
            self.event(number)
        self.assertEqual(got, [0, 1, 2])
        self.session.connection_lost("gone")
        self.successResultOf(reading)

    def test_cancelled_wait(self) -> None:
        """If somebody waits no longer for the end of the connection, events still come."""
        subscription = self.session.subscribe("kv")
        waiting, other = self.session.closed, self.session.closed
        waiting.cancel()
        self.failureResultOf(waiting, CancelledError)
        self.event(1)
        reading = Deferred.fromCoroutine(subscription.__anext__())
        self.assertEqual(self.successResultOf(reading), {"Put": {"n": 1}})
        self.assertNoResult(other)
        self.session.connection_lost("gone")
        self.successResultOf(other)

    def test_one_subscription_on_the_wire(self) -> None:
        """Listeners of a channel share a subscription; the error of one does not affect others."""
        got: list[Any] = []

        def broken(event: Any) -> None:
            raise ValueError("broken")

        self.session.listen("kv", broken)
        self.session.listen("kv", got.append)
        self.event(1)
        self.assertEqual(len(self.sent), 1)
        self.assertEqual(got, [{"Put": {"n": 1}}])
        self.assertEqual(len(self.flushLoggedErrors(ValueError)), 1)

    def test_overrun(self) -> None:
        """A slow reader gets the events that were kept, then Overloaded."""
        self.patch(subscription_module, "EVENTS_WAITING_MAX", 2)
        subscription = self.session.subscribe("kv")
        for number in range(4):
            self.event(number)
        got: list[int] = []

        async def read() -> None:
            async for event in subscription:
                got.append(event["Put"]["n"])

        self.failureResultOf(Deferred.fromCoroutine(read()), Overloaded)
        self.assertEqual(got, [0, 1])


class Echo(WebSocketServerProtocol):  # type: ignore[misc]
    """Answers every command with its key."""

    def onMessage(self, payload: bytes, isBinary: bool) -> None:
        command = json.loads(payload)["As"]["cmd"]["Get"]
        reply = {"rid": command["rid"], "code": 200, "data": command["key"]}
        self.sendMessage(json.dumps(reply).encode())


def listen(factory: Any) -> Any:
    """Listen on a free port of loopback."""
    return cast(Any, reactor).listenTCP(0, factory, interface="127.0.0.1")


class ConnectionTests(TestCase):
    """A real socket on loopback."""

    async def test_conversation(self) -> None:
        """A session opens, is answered, and closes."""
        factory = WebSocketServerFactory()
        factory.protocol = Echo
        port = listen(factory)
        self.addCleanup(port.stopListening)
        session = await Client(f"127.0.0.1:{port.getHost().port}").connect_websocket()
        self.assertEqual(await session.get("beep"), "beep")
        await session.close()
        self.assertTrue(session.closed.called)

    async def test_request_while_the_connection_closes(self) -> None:
        """While the connection closes, requests raise Unavailable, and none is left waiting."""
        factory = WebSocketServerFactory()
        factory.protocol = Echo
        port = listen(factory)
        self.addCleanup(port.stopListening)
        session = await Client(f"127.0.0.1:{port.getHost().port}").connect_websocket()
        closing = Deferred.fromCoroutine(session.close())
        commands = [("Get", {"key": "a"}), ("Get", {"key": "b"})]
        self.assertRaises(Unavailable, session.request, "Get", key="a")
        self.assertRaises(Unavailable, session.request_as, "KV", "Get", key="a")
        self.assertRaises(Unavailable, session.batch, commands)
        self.assertRaises(Unavailable, session.subscribe, "kv")
        await closing
        # The error of a reply that is not awaited would be logged now.
        gc.collect()
        self.assertEqual(self.flushLoggedErrors(), [])

    async def test_refused_handshake(self) -> None:
        """The error code of a refused handshake decides which exception is raised."""
        for status, code, kind in (
            (401, b"unauthorized", Unauthorized),
            (421, b"wrong_host", WrongHost),
            (503, b"overloaded", Overloaded),
            (502, b"", Unavailable),
        ):
            body = b'{"code":"%b","detail":"[401]"}' % code
            head = b"HTTP/1.1 %d Reworded\r\nContent-Length: %d\r\n\r\n" % (status, len(body))
            port = listen(Refusing(head + body))
            self.addCleanup(port.stopListening)
            with self.assertRaises(kind) as raised:
                await Client(f"127.0.0.1:{port.getHost().port}").connect_websocket()
            self.assertIs(type(raised.exception), kind)

    async def test_nobody_there(self) -> None:
        """If the connection is refused, Unavailable is raised."""
        port = listen(WebSocketServerFactory())
        number = port.getHost().port
        await port.stopListening()
        with self.assertRaises(Unavailable):
            await Client(f"127.0.0.1:{number}").connect_websocket()
