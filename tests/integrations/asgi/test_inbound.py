"""The frames with which an owner answers an entry."""

import asyncio
from types import SimpleNamespace

from tests.integrations.asgi.fakes import (
    FakeChannel,
    FakeKey,
    LoopTestCase,
    hang,
    host_of,
    http_scope,
    settle,
    socket_scope,
)
from tests.integrations.asgi.support import ACCEPT, body, start
from uring.client.routers import links
from uring.integrations.asgi.inbound import Inbound

RESPONSE = [links.Event(start()), links.Event(body())]


class InboundTestCase(LoopTestCase):
    def connect(self, app=hang):
        self.entry = FakeChannel()
        self.link = links.Link(self.entry)
        self.inbound = Inbound(self.link, host_of(app), SimpleNamespace(table=FakeKey()))

    async def forward(self, scope):
        """Start a call.  The test plays its application, with ``receive`` and ``send``."""

        async def app(scope, receive, send):
            self.receive = receive
            self.send = send
            await self.outcome

        self.outcome = asyncio.get_running_loop().create_future()
        self.connect(app)
        self.entry.say(links.Request("k", False, 1, scope))
        await settle()

    async def respond(self):
        await self.send(start())
        await self.send(body())


class ConnectionTests(InboundTestCase):
    async def test_an_idle_connection_answers_a_ping(self):
        self.connect()
        self.entry.say(links.Ping())
        self.assertEqual(self.entry.frames, [links.Ping()])

    async def test_an_idle_connection_says_goodbye_at_once(self):
        self.connect()
        self.inbound.retire()
        self.assertEqual(self.entry.frames, [links.Goodbye()])

    async def test_a_busy_connection_says_goodbye_after_its_response(self):
        await self.forward(http_scope())
        self.inbound.retire()
        await self.respond()
        self.assertEqual(self.entry.frames, [*RESPONSE, links.Goodbye()])


class ReceivingTests(InboundTestCase):
    async def test_an_empty_body_is_received_without_asking_the_entry(self):
        await self.forward(http_scope())
        receiving = asyncio.create_task(self.receive())
        await settle()
        self.assertEqual(self.entry.frames, [])
        self.assertEqual((await receiving)["body"], b"")

    async def test_a_body_is_asked_for_once_the_application_waits_for_it(self):
        await self.forward(http_scope("POST"))
        self.assertEqual(self.entry.frames, [])
        receiving = asyncio.create_task(self.receive())
        await settle()
        self.assertEqual(self.entry.frames, [links.Wanted()])
        self.entry.say(links.Event({"type": "http.request", "body": b"data"}))
        self.assertEqual((await receiving)["body"], b"data")


class SendingTests(InboundTestCase):
    async def test_sending_fails_once_a_sockets_disconnect_has_arrived_unread(self):
        await self.forward(socket_scope())
        await self.send(ACCEPT)
        self.entry.say(links.Event({"type": "websocket.disconnect", "code": 1000}))
        with self.assertRaises(OSError):
            await self.send({"type": "websocket.send", "text": "news"})

    async def test_a_message_after_the_response_is_not_forwarded(self):
        await self.forward(http_scope())
        await self.respond()
        await self.send(body(b"late"))
        self.assertEqual(self.entry.frames, RESPONSE)

    async def test_a_failure_after_the_response_is_logged_and_not_forwarded(self):
        await self.forward(http_scope())
        await self.respond()
        self.outcome.set_exception(KeyError("planned"))
        await settle()
        self.assertIn("planned", self.log)
        self.assertEqual((self.entry.frames, self.link.is_closed), (RESPONSE, False))
