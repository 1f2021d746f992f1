"""The WebSocket's conversation by plain calls, and the bounds that need no socket to be seen."""

import tracemalloc
from collections.abc import Sequence
from typing import Any

import msgspec
from attrs import evolve
from hypothesis import given, settings
from hypothesis import strategies as st
from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

from tests.selection import slow
from tests.server.api.session_support import SessionTestCase
from tests.support.fake_engine import FakeEngine
from tests.support.http import SiteTestCase, masked
from tests.support.properties import examples
from uring.core.keyspace.commands import Command
from uring.core.keyspace.limits import VALUE_BYTES_MAX
from uring.errors import BadRequest, OutcomeUnknown, Unavailable
from uring.request_handlers import kv
from uring.request_handlers.client_limits import Limits
from uring.request_handlers.encoding import decode
from uring.request_handlers.rings import mring as ring
from uring.request_handlers.websocket.session import Session
from uring.server.api.rest.single_key import PutBody


class ConversationTests(SessionTestCase):
    """Messages and their replies."""

    def test_select_first(self) -> None:
        """A command without a selected protocol is told to select one, and changes nothing."""
        reply = self.ask({"Put": {"rid": 7, "key": "k", "store": "v"}})
        self.assertEqual((reply["rid"], reply["code"]), (7, 400))
        self.assertIn("select a protocol first", reply["error"]["detail"])
        self.assertEqual(self.engine.applied, 0)

    def test_both_ways_of_reading_agree(self) -> None:
        """A message is answered alike whether the short or the long way takes it."""
        self.select("KV")
        for text in (
            b'{"Put":{"rid":1,"key":"snot","store":"badger"}}',
            b'{"Put":{"rid":1,"key":"sn\\u006ft","store":"badger"}}',
        ):
            self.ask({"Delete": {"rid": 9, "key": "snot"}})
            self.assertEqual(self.ask(text), {"rid": 1, "code": 201, "data": None})
            self.assertEqual(self.ask(text), {"rid": 1, "code": 201, "data": "badger"})

    def test_as_does_not_select(self) -> None:
        """As refuses to hold a Select: the selection stays what it was."""
        self.select("KV")
        inner = {"Select": {"rid": 2, "protocol": "MRing"}}
        reply = self.ask({"As": {"protocol": "KV", "cmd": inner}})
        self.assertEqual((reply["rid"], reply["code"]), (2, 400))
        self.assertEqual(self.ask({"Get": {"rid": 3, "key": "k"}})["code"], 404)

    def test_members(self) -> None:
        """Members are listed with their addresses."""
        self.select("URing")
        data = [{"id": 1, "address": "127.0.0.1:8081"}]
        reply = self.ask({"GetNodes": {"rid": 1}})
        self.assertEqual(reply, {"rid": 1, "code": 200, "data": data})

    def test_addresses_of_members(self) -> None:
        """An address that is none is refused before the cluster hears of it."""
        self.select("URing")
        for address in ("", "host", ":1", "host:", "host:0", "host:65536", "a b:1", "h\n:1"):
            reply = self.ask({"AddNode": {"rid": 1, "id": 2, "address": address}})
            self.assertEqual(reply["code"], 400, address)
        self.assertEqual(list(self.engine.known), [1])
        reply = self.ask({"AddNode": {"rid": 1, "id": 2, "address": "[::1]:8082"}})
        self.assertEqual(reply["code"], 200)

    def test_what_no_log_can_carry(self) -> None:
        """Sizes beyond any ring, and values that no key can hold, do not reach the node."""
        self.select("MRing")
        for size in (0, -1, 2**24 + 1, 2**63, 10**19):
            self.assertEqual(self.ask({"SetSize": {"rid": 1, "size": size}})["code"], 400, size)
        reply = self.ask({"SetSize": {"rid": 1, "size": 8, "strategy": "x" * 1000}})
        self.assertEqual(reply["code"], 400)
        cas = {"rid": 1, "key": "k", "check": "c" * (VALUE_BYTES_MAX + 1), "store": "v"}
        self.assertEqual(self.ask({"As": {"protocol": "KV", "cmd": {"Cas": cas}}})["code"], 400)
        self.assertEqual(self.engine.applied, 0)

    def test_errors_of_the_node(self) -> None:
        """No leader is 503; a timeout is 504 and says that the outcome is unknown."""
        self.select("KV")
        self.engine.error = Unavailable("no leader")
        self.assertEqual(self.ask({"Put": {"rid": 1, "key": "k", "store": "v"}})["code"], 503)
        self.engine.error = OutcomeUnknown("outcome unknown: not applied in time")
        reply = self.ask({"Delete": {"rid": 1, "key": "k"}})
        self.assertEqual(reply["code"], 504)
        self.assertIn("outcome unknown", reply["error"]["detail"])

    def test_a_fault_of_ours(self) -> None:
        """An internal error is answered with 500 and logged once; the session goes on."""
        self.select("KV")

        def broken(engine: FakeEngine, commands: Sequence[Command], *others: Any) -> None:
            raise RuntimeError("broken")

        self.patch(FakeEngine, "submit", broken)
        reply = self.ask({"Delete": {"rid": 1, "key": "k"}})
        self.assertEqual((reply["rid"], reply["code"]), (1, 500))
        self.assertEqual(len(self.flushLoggedErrors(RuntimeError)), 1)
        self.assertEqual(self.ask({"Version": {"rid": 2}})["data"], "1.2.3")


class FlowTests(SessionTestCase):
    """How much may wait, and who hears of an answer."""

    def test_busy(self) -> None:
        """The bound of waiting commands is told once, and once more when half are answered."""
        self.select("KV")
        self.engine.holding = True
        for rid in range(6):
            self.session.received(b'{"Put":{"rid":%d,"key":"k","store":"v"}}' % rid)
        self.assertEqual((self.session.in_flight, self.busy), (6, [True]))
        self.engine.release()
        self.assertEqual((self.session.in_flight, self.busy), (0, [True, False]))

    def test_a_closed_session_keeps_its_commands(self) -> None:
        """Commands are still carried out after the socket has closed, without replies."""
        self.select("KV")
        self.engine.holding = True
        for rid in range(4):
            self.session.received(b'{"Put":{"rid":%d,"key":"k","store":"v"}}' % rid)
        self.session.close()
        self.engine.release()
        self.assertEqual(self.engine.applied, 4)
        self.assertEqual(self.busy, [True])

    @settings(max_examples=examples(200), deadline=None)
    @given(st.binary(max_size=80))
    def test_any_bytes(self, data: bytes) -> None:
        """Whatever the bytes, there is an answer unless they are blank, and no exception."""
        session = Session(FakeEngine(), Limits(), "1", self.sent.append, self.busy.append)
        self.sent.clear()
        session.received(data)
        is_blank = not data.replace("\xa0".encode(), b" ").strip()
        self.assertEqual(len(self.sent), 0 if is_blank else 1)


class DecodeTests(SynchronousTestCase):
    """JSON that costs more than it can be worth."""

    @slow
    def test_many_small_values_are_refused_without_being_built(self) -> None:
        """Building them would take several times the text's memory, and block other clients."""
        sent: list[bytes] = []
        tracemalloc.start()
        self.addCleanup(tracemalloc.stop)
        for text in (
            b"[" + b"1," * 1_000_000 + b"1]",
            b'{"a":[' + b'"",' * 600_000 + b'""]}',
            b"{" + b'"a":1,' * 300_000 + b'"a":1}',
            b"[" * 2_000_000,
            b'{"Put":' * 300_000,
            b'"' + b'\\"' * 1_000_000,
            b'{"then":[' + b"{}," * 600_000 + b"{}]}",
            b'{"add":[' + b'"",' * 600_000 + b'""]}',
        ):
            session = Session(FakeEngine(), Limits(), "1", sent.append, lambda is_busy: None)
            tracemalloc.clear_traces()
            for shape in (*kv.COMMANDS, *ring.COMMANDS):
                self.assertRaises(BadRequest, decode.decode, text, shape)
            session.received(text)
            _, peak = tracemalloc.get_traced_memory()
            self.assertLess(peak, len(text), text[:10])
        self.assertEqual(len(sent), 8)

    def test_long_texts_and_much_space(self) -> None:
        """Neither long texts, whatever is in them, nor wide indentation is too much."""
        value = {"value": '{[,"\\' * 100_000}
        text = msgspec.json.encode(value).replace(b":", b" " * 5000 + b":" + b"\n" * 5000, 1)
        self.assertEqual(decode.decode(text, PutBody).value, value["value"])


class SocketBoundTests(SiteTestCase):
    """Bounds that need a socket."""

    limits = evolve(Limits(), fragments=100, turn_bytes=50_000, backlog_bytes=100_000)

    async def test_empty_fragments(self) -> None:
        """A message in too many fragments is refused, however small they are."""
        socket = await self.websocket()
        socket.raw.write(masked(b"", 0x01) + masked(b"", 0x00) * 200)
        await socket.raw.until(lambda received: socket.close_code is not None)
        self.assertEqual(socket.close_code, 1008)
        await self.alive()

    async def test_much_for_one_turn(self) -> None:
        """A reader gets all its replies, though those of one turn exceed the backlog's bound."""
        socket = await self.websocket()
        value = "v" * 20_000
        await socket.ask({"Put": {"rid": 1, "key": "k", "store": value}})
        count = len(socket.texts)
        gets = (msgspec.json.encode({"Get": {"rid": rid, "key": "k"}}) for rid in range(8))
        socket.raw.write(b"".join(masked(get) for get in gets))
        texts = await socket.receive(count + 8)
        self.assertEqual([reply["data"] for reply in texts[count:]], [value] * 8)

    async def test_absolute_target_without_host(self) -> None:
        """A target that names another host is refused, also where no Host need be sent."""
        response = await self.raw(b"GET http://evil.example/version HTTP/1.0\r\n\r\n")
        self.assertEqual(response.code, 400)
        await self.alive()

    async def test_hanging_up_does_not_cancel_a_membership_change(self) -> None:
        """A change of members goes on without the client that asked for it."""
        cancelled: list[Any] = []
        change: Deferred[None] = Deferred(cancelled.append)
        asked: Deferred[None] = Deferred()

        def add(engine: FakeEngine, node_id: int, *others: object) -> Deferred[None]:
            asked.callback(None)
            return change

        self.patch(FakeEngine, "add_member", add)
        client = await self.connect()
        client.write(
            b"POST /node/2 HTTP/1.1\r\nHost: 127.0.0.1:%d\r\nContent-Length: 0\r\n\r\n"
            % self.number
        )
        await asked
        (channel,) = self.site.channels
        gone = channel.requests[0].notifyFinish()
        assert client.transport is not None
        client.transport.loseConnection()
        await gone.addErrback(lambda failure: None)
        self.assertEqual(cancelled, [])
        change.callback(None)
        await self.alive()
