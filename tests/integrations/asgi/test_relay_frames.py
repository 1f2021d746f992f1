"""What an entry passes between its client and an owner, frame by frame."""

import asyncio
import contextlib

from tests.integrations.asgi.fakes import (
    FakeChannel,
    LoopTestCase,
    hang,
    http_scope,
    settle,
    socket_scope,
)
from tests.integrations.asgi.support import ACCEPT, body, start
from uring.client.routers import links
from uring.integrations.asgi.relay import Relay

PIECE = {"type": "http.request", "body": b"data", "more_body": True}


class FrameTestCase(LoopTestCase):
    async def begin(self, scope, receive=None, send=None):
        self.incoming = asyncio.Queue()
        self.sent = asyncio.Queue()
        self.put_backs = []
        self.owner = FakeChannel()
        self.link = links.Link(self.owner)
        receive = receive or self.incoming.get
        self.relay = Relay(scope, receive, send or self.sent.put, self, self.link)
        self.task = asyncio.create_task(self.relay.run(links.Request("k", False, 1, scope), None))
        await settle()

    def put_back(self, link, is_reusable):
        """Act as the pool."""
        self.put_backs.append(is_reusable)

    async def owner_sends(self, *messages):
        self.owner.say(*map(links.Event, messages))
        await settle()

    async def client_sends(self, *messages):
        for each in messages:
            self.incoming.put_nowait(each)
        await settle()


class RequestTests(FrameTestCase):
    async def test_an_interrupted_request_gets_502_although_its_owner_is_silent(self):
        await self.begin(http_scope())
        self.relay.interrupt()
        await settle()
        self.assertEqual(self.sent.get_nowait()["status"], 502)

    async def test_a_connection_returns_to_its_pool_once(self):
        await self.begin(http_scope())
        await self.owner_sends(start(), body())
        await self.task
        self.assertEqual(self.put_backs, [True])

    async def test_a_client_that_misses_the_last_message_does_not_close_the_connection(self):
        async def send(message):
            if message == body():
                raise OSError("the client has left")

        await self.begin(http_scope(), send=send)
        await self.owner_sends(start(), body())
        await self.task
        self.assertEqual((self.put_backs, self.link.is_closed), ([True], False))

    async def test_the_servers_complaint_about_a_response_is_raised(self):
        async def send(message):
            raise ValueError("an invalid header")

        await self.begin(http_scope(), send=send)
        await self.owner_sends(start())
        with self.assertRaises(ValueError):
            await self.task

    async def test_a_stream_notices_its_clients_disconnect_without_being_asked(self):
        await self.begin(http_scope())
        await self.owner_sends(start(), body(b"more", True))
        await self.client_sends({"type": "http.disconnect"})
        self.assertTrue(self.link.is_closed)

    async def test_a_stalled_clients_upload_is_not_drained_once_the_owner_has_gone(self):
        await self.begin(http_scope("POST"), send=hang)
        self.owner.say(links.Wanted())
        await self.owner_sends(start())
        self.link.abort()
        await self.client_sends(PIECE, PIECE, PIECE)
        # The first piece ends the wait that had already begun.
        self.assertEqual(self.incoming.qsize(), 2)


class SocketTests(FrameTestCase):
    async def open_socket(self, receive=None):
        await self.begin(socket_scope(), receive)
        await self.owner_sends(ACCEPT)

    async def test_the_owner_of_an_interrupted_socket_gets_the_close_code_1012(self):
        await self.open_socket()
        self.relay.interrupt()
        await self.task
        disconnect = {"type": "websocket.disconnect", "code": 1012, "reason": ""}
        self.assertEqual(self.owner.frames[1:], [links.Event(disconnect)])

    async def test_nothing_is_read_after_a_disconnect(self):
        await self.open_socket()
        disconnect = {"type": "websocket.disconnect", "code": 1000}
        await self.client_sends(disconnect, disconnect)
        self.assertEqual(self.owner.frames[1:], [links.Event(disconnect)])

    async def test_a_message_that_the_server_returns_despite_a_cancellation_is_dropped(self):
        async def receive():
            with contextlib.suppress(asyncio.CancelledError):
                await hang()
            return {"type": "websocket.receive", "text": "late"}

        await self.open_socket(receive)
        self.owner.say(links.Ended(None))
        await settle()
        self.assertEqual((self.owner.frames[1:], self.log), ([], ""))
